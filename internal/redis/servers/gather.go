package servers

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/localcache"
)

// A gatherer is a client that sends the commands of concurrent callers in one pipeline. rueidis flushes as soon as it has one command, so
// under load most of the CPU time, here and in Redis, goes to system calls. The gatherer first lets the other runnable goroutines run.
// It never waits for a timer or a reply.
//
// A command is sent even if its caller has left. So only reads, deletions, and writes that outlast their caller anyway may use it.
type gatherer struct {
	rueidis.Client

	mu   sync.Mutex
	next *pipeline // nil while nobody gathers
}

type pipeline struct {
	commands rueidis.Commands
	results  []rueidis.RedisResult
	done     chan struct{} // closed when results is set
}

// gatherTime is how long a server's commands are gathered after a write has ended beside other round trips.
const gatherTime = 10 * time.Millisecond

// wrote starts to gather if the node is busy. A lone command is faster on its own connection. Only an answered write counts, so that reads
// do not queue behind the writes of a server that has paused them.
func (s *Server) wrote() {
	if s.asking.Load() >= roundTripsAtOnce && s.gatherer.Client != nil {
		s.gatherUntil.Store(int64(localcache.Now().Add(gatherTime)))
	}
}

func (s *Server) gathers() bool {
	until := s.gatherUntil.Load()
	if until != 0 && int64(localcache.Now()) >= until {
		s.gatherUntil.CompareAndSwap(until, 0) // later callers need no clock
		return false
	}
	return until != 0
}

// Gathering returns the server's gatherer in place of its own client while the node is busy.
func (s *Server) Gathering(redis rueidis.Client) rueidis.Client {
	if redis == s.Redis && s.gathers() {
		return &s.gatherer
	}
	return redis
}

func (g *gatherer) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	return g.DoMulti(ctx, command)[0]
}

func (g *gatherer) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	if err := ctx.Err(); err != nil {
		return conn.FailAll(err, len(commands))
	}
	if slices.ContainsFunc(commands, func(c rueidis.Completed) bool { return bytesOf(c) > apartBytes }) { // the others would wait for it
		return g.Client.DoMulti(ctx, commands...)
	}
	g.mu.Lock()
	if g.next == nil || len(g.next.commands) >= mostTogether {
		g.next = &pipeline{commands: make(rueidis.Commands, 0, 16), done: make(chan struct{})}
	}
	p, first := g.next, len(g.next.commands)
	p.commands = append(p.commands, commands...)
	g.mu.Unlock()
	switch {
	case first > 0:
	case ctx.Done() == nil:
		g.send(p)
	default:
		background.Go(func() { g.send(p) })
	}
	select {
	case <-p.done:
		return p.results[first : first+len(commands)]
	case <-ctx.Done():
		return conn.FailAll(ctx.Err(), len(commands))
	}
}

func (g *gatherer) send(p *pipeline) {
	runtime.Gosched()
	g.mu.Lock()
	if g.next == p {
		g.next = nil
	}
	g.mu.Unlock()
	p.results = g.Client.DoMulti(context.Background(), p.commands...)
	close(p.done)
}
