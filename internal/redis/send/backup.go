package send

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/localcache"
)

// A backup repeats a read on a data connection if the tracking connection has not answered it in time.
// The first reply counts, because a slow server looks like a slow connection.
type backup struct {
	connection conn.KeyTracking
	before     conn.Progress // of the connection, before the read
	patience   time.Duration
	commands   rueidis.Commands // pinned
	deadline   time.Time        // of the round trip
	results    atomic.Pointer[[]rueidis.RedisResult]

	// waiting is the context of the read on the tracking connection. It ends with the caller's, at the deadline,
	// or when the backup has its results.
	waiting     context.Context
	stopWaiting context.CancelFunc
}

// newBackup starts no timer. The caller must call stopWaiting.
func newBackup(
	ctx context.Context, connection conn.KeyTracking, commands rueidis.Commands, patience time.Duration,
) *backup {
	for i := range commands {
		commands[i] = commands[i].Pin()
	}
	b := &backup{connection: connection, before: connection.Progress(), patience: patience, commands: commands}
	b.deadline, _ = ctx.Deadline() // every round trip has one
	b.waiting, b.stopWaiting = context.WithCancel(withoutLazyTimeout(ctx))
	return b
}

// run may outlast the caller, so it has its own context.
func (b *backup) run(redis rueidis.Client) {
	ctx := withLazyTimeout(conn.FromPrimary(context.Background()), time.Until(b.deadline))
	defer ctx.cancel()
	defer b.stopWaiting()
	b.awaitTransfer()
	if b.waiting.Err() != nil || Expired(ctx) {
		return
	}
	results := redis.DoMulti(ctx, copyCommands(redis, b.commands)...)
	if allAnswered(results) {
		b.results.Store(&results)
		return
	}
	select {
	case <-b.waiting.Done():
	case <-ctx.Done():
	}
}

// awaitTransfer waits while the read's own reply arrives. A second copy would only halve its bandwidth.
func (b *backup) awaitTransfer() {
	for seen := b.before; b.waiting.Err() == nil && time.Now().Before(b.deadline); {
		now := b.connection.Progress()
		isNext := now.Answered >= b.before.Sent
		if !isNext || !now.TransfersSince(seen) {
			return
		}
		seen = now
		_ = background.Pause(b.waiting, min(b.patience, time.Until(b.deadline)))
	}
}

func copyCommands(redis rueidis.Client, commands rueidis.Commands) rueidis.Commands {
	return lists.Map(commands, func(command rueidis.Completed) rueidis.Completed {
		return conn.Rebuild(redis.B(), command.Commands(), conn.FlagsOf(command))
	})
}

// A backupSchedule starts backups when they are due. They share one timer, because a timer for each read would wake
// another thread.
type backupSchedule struct {
	start func(*backup) // must not block

	mu    sync.Mutex
	due   map[*backup]localcache.Instant
	timer *time.Timer
	next  localcache.Instant // when the timer fires; 0 while it is idle
}

func (s *backupSchedule) add(b *backup) {
	due := localcache.Now().Add(b.patience)
	s.mu.Lock()
	defer s.mu.Unlock()
	lists.Put(&s.due, b, due)
	s.fireBy(due)
}

func (s *backupSchedule) remove(b *backup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.due, b)
}

// fireBy makes the timer fire no later than due. The caller holds the lock.
func (s *backupSchedule) fireBy(due localcache.Instant) {
	if s.next != 0 && s.next <= due {
		return
	}
	s.next = due
	if wait := due.Sub(localcache.Now()); s.timer == nil {
		s.timer = time.AfterFunc(wait, s.startDue)
	} else {
		s.timer.Reset(wait)
	}
}

func (s *backupSchedule) startDue() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.next = 0
	now := localcache.Now()
	for b, due := range s.due {
		if due > now {
			s.fireBy(due)
			continue
		}
		delete(s.due, b)
		s.start(b)
	}
}
