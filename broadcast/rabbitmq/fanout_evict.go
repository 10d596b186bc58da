package rabbitmq

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/background"
)

// The broker refuses a message if one bound queue does. A quorum queue does that when it is full and a policy has
// replaced its drop-head with reject-publish, or when it has lost its processes. Ignoring the refusal would break
// fences, which rely on an accepted frame being in every bound queue. So the publisher evicts that queue: it deletes
// it. If the queue's node is alive, it makes a new one and reports [broadcast.Trimmed], as after any deletion.
//
// A refusal names no queue, AMQP cannot list queues, and the node may have died before the publisher started. So each
// quorum queue is bound to the roster, a headers exchange, under all suffixes of its name. A probe is a mark that goes
// to the queues with given suffixes. The probes that are refused spell the name: see fanout_search.go.

// nameStart precedes a name in the roster. No name contains it.
const nameStart = "/"

// A probe is the route of a mark to the queues whose names have certain suffixes.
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

// suffixHeaders returns a header for each suffix. The asterisk keeps a name from beginning with "x-", which the
// exchange would ignore.
func suffixHeaders(suffixes []string) amqp.Table {
	headers := make(amqp.Table, len(suffixes))
	for _, suffix := range suffixes {
		headers["*"+suffix] = true
	}
	return headers
}

// enroll binds the node's queue to the roster. That must precede its bindings to topics.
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

// eviction lets all refused publishers of a node share one search.
type eviction struct {
	mu   sync.Mutex
	done chan struct{} // of the running search, or nil
}

// awaitEviction returns when the queues that refuse messages are deleted, or cannot be. That goes on after ctx ends.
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

// evictAll deletes the queues that refuse messages. It stops at a failed probe: the next refusal starts it again.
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

// sendProbe uses the channel of the frames, because each channel has its own view of which queues are full.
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

// administer runs f on a channel of the publishing connection.
func (t *fanout) administer(f func(*amqp.Channel) error) error {
	conn, err := t.publisher.connector.get(t.ctx)
	if err != nil {
		return err
	}
	return conn.do(f)
}
