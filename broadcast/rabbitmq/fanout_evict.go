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
// to the queues with given suffixes. The probes that are refused spell the name from its random end.

const (
	// nameStart precedes a name in the roster. No name contains it.
	nameStart = "/"

	// nameAlphabet has the characters of a queue's name. A search that meets no refusal ends at the last one.
	nameAlphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789abcdefghijklmnopqrstuvwxyz-_.:%~" + nameStart
)

// A probe is the route of a mark to the queues whose names have certain suffixes.
type probe struct {
	roster   string
	suffixes amqp.Table
}

func (t *fanout) roster() string { return t.options.Prefix + nodeName + "roster" }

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
	name := nameStart + strings.TrimPrefix(s.queue, s.options.Prefix+nodeName)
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

// evictAll deletes the queues that refuse messages. It stops at the first error: the next refusal starts it again.
func (t *fanout) evictAll() {
	if t.administer(t.declareRoster) != nil {
		return
	}
	for evicted := make(map[string]bool); ; {
		name, err := findRefusing(t.refuses)
		if err != nil || name == "" || evicted[name] {
			return
		}
		evicted[name] = true
		if t.deleteQueue(t.options.Prefix+nodeName+name) != nil {
			return
		}
	}
}

// findRefusing returns the name of a queue that refuses messages, or "". Each character takes at most seven probes.
// A queue that recovers meanwhile leads the search astray, so the whole name is probed at the end.
func findRefusing(refuses func(suffixes ...string) (bool, error)) (name string, err error) {
	for !strings.HasPrefix(name, nameStart) {
		var candidates []string
		for _, character := range nameAlphabet {
			candidates = append(candidates, string(character)+name)
		}
		for len(candidates) > 1 {
			half := len(candidates) / 2
			refused, err := refuses(candidates[:half]...)
			switch {
			case err != nil:
				return "", err
			case refused:
				candidates = candidates[:half]
			default:
				candidates = candidates[half:]
			}
		}
		name = candidates[0]
	}
	if refused, err := refuses(name); !refused {
		return "", err
	}
	return strings.TrimPrefix(name, nameStart), nil
}

// refuses reports whether a queue with one of the suffixes refuses a probe. The probe uses the channel of the frames,
// because each channel has its own view of which queues are full.
func (t *fanout) refuses(suffixes ...string) (bool, error) {
	ctx, cancel := context.WithTimeout(t.ctx, markTimeout)
	defer cancel()
	route := &probe{roster: t.roster(), suffixes: suffixHeaders(suffixes)}
	_, err := t.publisher.deliver(&publication{ctx: ctx, mark: rand.Text(), probe: route})
	if errors.Is(err, errNoAck) {
		return true, nil
	}
	return false, err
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
