package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/telemetry"
)

const viewsTopic = "airport-views"

// showTrace prints the trace of a request, and checks that it is complete.
func (d *demo) showTrace(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	a, b := d.nodes[0], d.nodes[1]
	if err := a.airports.Delete(ctx, airport); err != nil { // so that the request loads
		return "", err
	}
	if err := errors.Join(a.client.Fence(ctx), b.client.Fence(ctx)); err != nil {
		return "", err
	}
	if err := d.tracedRequest(ctx, a, b); err != nil {
		return "", err
	}
	roots := d.traces.children(trace.SpanContext{})
	if len(roots) != 1 {
		return "", fmt.Errorf("the request made %d traces", len(roots))
	}
	count := d.printTree(roots[0], "", "")
	if err := d.checkTrace(roots[0], a, b); err != nil {
		return "", err
	}
	d.event("", 0, "PIPELINE fetches, SET takes the lease for the load, and EVALSHA stores the value")
	d.event("", 0, "without ProcessAsChild, the handler would get a linked trace")
	return fmt.Sprintf("%d spans of 2 nodes in 1 trace", count), nil
}

// tracedRequest reads the airport on the sender, and publishes its code. The receiver's handler then reads it too.
// The handler's span has ended when tracedRequest returns, because Bus.Close waits for handlers.
func (d *demo) tracedRequest(ctx context.Context, sender, receiver *node) (err error) {
	buses := make(map[*node]*broadcast.Bus)
	var closers []func() error
	defer func() {
		for _, closeIt := range slices.Backward(closers) {
			err = errors.Join(err, closeIt())
		}
	}()
	for _, n := range []*node{sender, receiver} {
		tracing, err := telemetry.New(telemetry.Options{
			TracerProvider: n.tracing,
			Propagator:     propagation.TraceContext{},
			ProcessAsChild: true, // by default, a handler starts its own trace, with a link to the publisher
		})
		if err != nil {
			return err
		}
		closers = append(closers, tracing.Close)
		buses[n], err = d.openBus(ctx, d.server.Option, broadcast.Options{Origin: n.name, Telemetry: tracing})
		if err != nil {
			return err
		}
		closers = append(closers, func() error { return buses[n].Close(ctx) })
	}

	handled := make(chan error, 1)
	_, err = buses[receiver].Subscribe(ctx, viewsTopic, broadcast.Handler{
		Message: func(ctx context.Context, message broadcast.Message) error {
			_, err := receiver.airports.Get(ctx, string(message.Payload))
			offer(handled, err)
			return err
		},
	})
	if err != nil {
		return err
	}

	tracer := d.traces.provider(sender.name, sdktrace.AlwaysSample()).Tracer("quickstart")
	request, root := tracer.Start(ctx, "GET /airports/"+airport)
	defer root.End()
	if _, err := sender.airports.Get(request, airport); err != nil {
		return err
	}
	if err := buses[sender].Publish(request, broadcast.Message{Topic: viewsTopic, Payload: []byte(airport)}); err != nil {
		return err
	}
	select {
	case err := <-handled:
		return err
	case <-ctx.Done():
		return fmt.Errorf("node %s got no message: %w", receiver.name, context.Cause(ctx))
	}
}

// printTree prints a span after branch, and its descendants after indent. It returns the number of spans.
func (d *demo) printTree(s span, branch, indent string) int {
	label := s.Name()
	if isRedisCommand(s) {
		label += " (Redis)"
	}
	d.event(s.node, s.EndTime().Sub(s.StartTime()), "%s%s", branch, label)
	count := 1
	children := d.traces.children(s.SpanContext())
	for i, child := range children {
		if i == len(children)-1 {
			count += d.printTree(child, indent+"└─ ", indent+"   ")
		} else {
			count += d.printTree(child, indent+"├─ ", indent+"│  ")
		}
	}
	return count
}

func isRedisCommand(s span) bool { return s.SpanKind() == trace.SpanKindClient }

// checkTrace names the first part of the request that is missing below root.
func (d *demo) checkTrace(root span, sender, receiver *node) error {
	named := func(n *node, name string) spanFilter {
		return func(s span) bool { return s.node == n.name && s.Name() == name }
	}
	read, publish := named(sender, "get airports"), named(sender, "publish "+viewsTopic)
	switch {
	case !d.hasPath(root, read, isRedisCommand):
		return errors.New("the trace lacks the read's Redis commands")
	case !d.hasPath(root, read, named(sender, "load airports")):
		return errors.New("the trace lacks the load")
	case !d.hasPath(root, publish, named(receiver, "process "+viewsTopic)):
		return fmt.Errorf("the trace does not reach node %s", receiver.name)
	}
	return nil
}

type spanFilter func(span) bool

// hasPath reports whether a child of parent passes the first filter, a child of that span the second, and so on.
func (d *demo) hasPath(parent span, path ...spanFilter) bool {
	if len(path) == 0 {
		return true
	}
	return slices.ContainsFunc(d.traces.children(parent.SpanContext()), func(child span) bool {
		return path[0](child) && d.hasPath(child, path[1:]...)
	})
}
