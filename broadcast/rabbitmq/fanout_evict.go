package rabbitmq

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

// This file deletes ("evicts") a node's queue that blocks all publishers.
//
// The broker nacks a message if any bound queue rejects it. A quorum queue rejects messages when it is full and a
// policy has replaced drop-head with reject-publish, or when it has lost its Erlang processes. A publisher cannot
// ignore the nack, because fences rely on an accepted message being in every bound queue. So the publisher deletes that
// queue. If the queue's node is alive, it declares a new queue and reports [broadcast.Trimmed], as after any deletion.
//
// The publisher must first find the queue's name. A nack names no queue, AMQP cannot list queues, and the queue's node
// may have died before the publisher started. So each quorum queue is bound to a headers exchange, the roster, under
// every suffix of its name. A probe is a marker message that the roster routes to the queues with given suffixes. The
// nacked probes reveal the name, one character at a time: see fanout_search.go.

// nameStart marks the beginning of a queue's name. The search for a queue that nacks messages discovers the name from
// its end, and is complete when it reaches nameStart. No queue name contains it.
const nameStart = "/"

// A probe is a test message that the roster exchange (see the top of this file) routes to the queues whose names end in
// one of the suffixes. A nack shows that one of those queues rejects messages.
type probe struct {
	roster   string
	suffixes amqp.Table
}

func (t *fanout) roster() string { return t.options.Prefix + nodeName + "roster" }

func (t *fanout) rosterName(queue string) string {
	return nameStart + strings.TrimPrefix(queue, t.options.Prefix+nodeName)
}

func (t *fanout) declareRoster(channel *amqp.Channel) error {
	return channel.ExchangeDeclare(t.roster(), amqp.ExchangeHeaders, true, false, false, false, nil)
}

// suffixHeaders returns one AMQP header for each suffix. The leading asterisk keeps a header's name from beginning with
// "x-", because a headers exchange ignores such headers.
func suffixHeaders(suffixes []string) amqp.Table {
	headers := make(amqp.Table, len(suffixes))
	for _, suffix := range suffixes {
		headers["*"+suffix] = true
	}
	return headers
}

// enroll binds the node's queue to the roster exchange, under every suffix of the queue's name. Publishers use those
// bindings to find and delete a queue that nacks their messages. So enroll must run before the queue is bound to a
// topic.
func (s *session) enroll() error {
	name := s.rosterName(s.queue)
	suffixes := make([]string, len(name))
	for i := range suffixes {
		suffixes[i] = name[i:]
	}
	arguments := suffixHeaders(suffixes)
	arguments["x-match"] = "any"
	return s.conn.do(func(channel *amqp.Channel) error {
		if err := s.declareRoster(channel); err != nil {
			return err
		}
		return channel.QueueBind(s.queue, "", s.roster(), false, arguments)
	})
}

// eviction lets all Send calls of a node that get a nack share one search for the rejecting queues.
type eviction struct {
	mu   sync.Mutex
	done chan struct{} // closed when the running search ends; nil if none runs
}

// awaitEviction starts or joins the search that deletes the queues that nack messages, and waits until it has succeeded
// or failed. If ctx ends first, the search continues in the background.
func (t *fanout) awaitEviction(ctx context.Context) error {
	e := &t.eviction
	e.mu.Lock()
	if e.done == nil {
		started := t.running.Go(func() {
			t.evictAll()
			e.mu.Lock()
			defer e.mu.Unlock()
			close(e.done)
			e.done = nil
		})
		if !started {
			e.mu.Unlock()
			return broadcast.ErrClosed
		}
		e.done = make(chan struct{})
	}
	done := e.done
	e.mu.Unlock()
	return background.Wait(ctx, done)
}

// evictAll finds and deletes the queues that nack messages. It stops if a probe fails with any other error; the next
// nack starts a new search.
func (t *fanout) evictAll() {
	if t.administer(t.declareRoster) != nil {
		return
	}
	ctx, stop := context.WithCancel(t.ctx)
	defer stop()
	search{
		refuses: func(suffixes ...string) bool {
			err := t.sendProbe(ctx, suffixes)
			refused := errors.Is(err, errNoAck)
			if err != nil && !refused {
				stop()
			}
			return refused
		},
		evict: func(name string) error {
			return t.deleteQueue(t.options.Prefix + nodeName + strings.TrimPrefix(name, nameStart))
		},
	}.run(t.rosterName(t.newQueueName()))
}

// sendProbe publishes a probe message to the queues whose names have one of the suffixes, and returns errNoAck if it is
// nacked. It uses the same channel as ordinary messages, because each channel has its own view of which queues are
// full.
func (t *fanout) sendProbe(ctx context.Context, suffixes []string) error {
	ctx, cancel := context.WithTimeout(ctx, markTimeout)
	defer cancel()
	route := &probe{roster: t.roster(), suffixes: suffixHeaders(suffixes)}
	_, err := t.publisher.deliver(&publication{ctx: ctx, mark: rand.Text(), probe: route})
	return err
}

func (t *fanout) deleteQueue(name string) error {
	return t.administer(func(channel *amqp.Channel) error {
		const ifUnused, ifEmpty, noWait = false, false, false
		_, err := channel.QueueDelete(name, ifUnused, ifEmpty, noWait)
		return err
	})
}

// administer calls f with a temporary channel on the publishing connection.
func (t *fanout) administer(f func(*amqp.Channel) error) error {
	conn, err := t.publisher.connector.get(t.ctx)
	if err != nil {
		return err
	}
	return conn.do(f)
}
