package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/examples/data"
	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

// route is the key of the page. Its inputs are the two airports.
const route = airport + "-SIN"

// page changes one input of a derived value with redis-cli. No code tells the nodes which page shows that airport.
func (d *demo) page(ctx context.Context) (string, error) {
	cli, err := d.redisCLI()
	if err != nil {
		return "", err
	}
	var before string
	for _, n := range d.nodes {
		if before, err = n.warmPage(ctx); err != nil {
			return "", err
		}
	}
	d.event("A B C", 0, "%s", before)

	_, code, _ := strings.Cut(route, "-")
	renamed := data.Airport{IATA: code, Name: "Paya Lebar"} // Singapore's airport until 1981
	value, err := json.Marshal(renamed)
	if err != nil {
		return "", err
	}
	began := time.Now()
	if err := cli.set(ctx, d.key(code), string(value)); err != nil {
		return "", err
	}
	d.event("shell", time.Since(began), `redis-cli SET …:%s '{"iata":%q, … "name":%q, …}'`, code, code, renamed.Name)

	began = time.Now()
	for _, n := range d.nodes {
		// The page changes without the fence. The fence says when the push must have arrived.
		if err := n.client.Fence(ctx); err != nil {
			return "", fmt.Errorf("node %s: %w", n.name, err)
		}
		after, err := n.pages.Get(ctx, route)
		if err != nil {
			return "", err
		}
		d.event(n.name, time.Since(began), "%s", after)
		if after == before || !strings.Contains(after, renamed.Name) {
			return "", fmt.Errorf("node %s shows the old page", n.name)
		}
	}
	return fmt.Sprintf("3 of 3 nodes, the last after %v", measure.Round(time.Since(began))), nil
}

// warmPage reads the page until L1 answers.
func (n *node) warmPage(ctx context.Context) (page string, err error) {
	err = await(ctx, fmt.Sprintf("L1 of node %s holds the page", n.name), func() (bool, error) {
		before := n.renders.Load()
		page, err = n.pages.Get(ctx, route)
		return n.renders.Load() == before, err
	})
	return page, err
}
