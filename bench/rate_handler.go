package main

import (
	"context"
	"encoding/json"
	"io"
)

// handle is the shop's handler at a fixed rate. A read encodes its answer.
func (s *shop) handle(ctx context.Context, r plannedRequest) error {
	node := s.nodes[r.node]
	if r.write {
		return r.shopRequest.write(ctx, node)
	}
	return r.read(ctx, encodingNode{node})
}

// handleNothing leaves only the cost of the generator.
func handleNothing(context.Context, plannedRequest) error { return nil }

// An encodingNode encodes what it reads, as a handler does for its response.
type encodingNode struct{ shopNode }

func (n encodingNode) user(ctx context.Context, id string) (shopUser, error) {
	return respond(n.shopNode.user(ctx, id))
}

func (n encodingNode) users(ctx context.Context, ids []string) (map[string]shopUser, error) {
	return respond(n.shopNode.users(ctx, ids))
}

func (n encodingNode) orders(ctx context.Context, page string) ([]shopOrder, error) {
	return respond(n.shopNode.orders(ctx, page))
}

func respond[V any](answer V, err error) (V, error) {
	if err != nil {
		return answer, err
	}
	return answer, json.NewEncoder(io.Discard).Encode(answer)
}
