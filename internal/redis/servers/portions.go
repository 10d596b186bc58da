package servers

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// portions say how much is sent to a server at once. A server carries out one command at a time, so a large command makes everybody wait; and a command that
// takes longer than RemoteTimeout has failed. So a portion has as many bytes as the last ones moved in a part of that time. The zero value is ready.
type portions struct {
	bytes atomic.Int64 // that a portion may have, there and back; 0: none has been sent yet
}

const (
	firstPortionKeys = 100 // where nobody knows how large the values are

	// MostPortionKeys is how many keys one command has at the most.
	MostPortionKeys = 1000

	firstPortionBytes = 128 << 10
	leastPortionBytes = 8 << 10
	mostPortionBytes  = 1 << 20

	// portionShare is the part of RemoteTimeout that a portion may take.
	portionShare = 4

	// KeyBytes is what each key costs besides its value.
	KeyBytes = 64

	// apartBytes is the size from which a portion has a connection of its own. On a shared connection everybody would wait for its end.
	apartBytes = 32 << 10
)

// size returns how many bytes the next portion may have.
func (p *portions) size() int64 { return cmp.Or(p.bytes.Load(), firstPortionBytes) }

// moved notes how long a portion took. The next portion has at most twice as many bytes, and at least half as many.
func (p *portions) moved(bytes int64, took, timeout time.Duration) {
	size := p.size()
	allowed := timeout / portionShare
	if took <= allowed && bytes < size/2 {
		return // too little to tell
	}
	fitting := int64(float64(bytes) * float64(allowed) / float64(max(took, 1)))
	p.bytes.Store(min(max(fitting, size/2, leastPortionBytes), 2*size, mostPortionBytes))
}

// timedOut notes a portion that was too much.
func (p *portions) timedOut() { p.bytes.Store(max(leastPortionBytes, p.size()/4)) }

// A Weight is how many bytes an item of one kind takes, judged by the last ones. The zero value knows nothing yet.
type Weight struct{ bytes atomic.Int64 }

// fit returns how many items a portion of a size has.
func (w *Weight) fit(size int64) int {
	each := w.bytes.Load()
	if each == 0 {
		return firstPortionKeys
	}
	return int(min(max(size/each, 1), MostPortionKeys))
}

func (w *Weight) note(bytes int64, items int) {
	each := max(bytes/int64(items), 1)
	if before := w.bytes.Load(); before > each {
		each = (3*before + each) / 4 // what is too small costs more than what is too large
	}
	w.bytes.Store(each)
}

// Portion returns how many items of a kind the server is sent at once.
func (s *Server) Portion(w *Weight) int { return w.fit(s.portions.size()) }

// Moved notes how many bytes some items have taken, there and back, since a round trip began.
func (s *Server) Moved(w *Weight, items int, bytes int64, began localcache.Instant) {
	s.portions.moved(bytes, localcache.Now().Sub(began), s.pool.RemoteTimeout)
	w.note(bytes, items)
}

// A Silence is what one read of many items knows of servers that do not answer. Each portion has its own timeout, and two timeouts are enough to tell. The
// zero value is ready.
type Silence struct {
	mu   sync.Mutex
	errs map[*Server][]error // in a row
}

const longSilence = 2

// Of returns an error if the read should no longer ask the server.
func (l *Silence) Of(s *Server) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if errs := l.errs[s]; len(errs) >= longSilence {
		return errs[0]
	}
	return nil
}

// Note takes in how a portion ended.
func (l *Silence) Note(s *Server, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.Is(err, context.DeadlineExceeded) {
		lists.Put(&l.errs, s, append(l.errs[s], err))
	} else {
		delete(l.errs, s)
	}
}

// InPortions sends n items to a server, one portion after the other, each with its own timeout.
//
// send makes the round trip for the items from first to before last, or for fewer. It returns for how many, and how many bytes they took. apart says that the
// round trip should have a connection of its own.
//
// fail gets the items that failed: those of one portion or, if the next portion fails as well, all that are left. With again, items whose time was too short
// are sent once more, fewer at a time. Writes must not be sent again.
func (s *Server) InPortions(ctx context.Context, n int, w *Weight, again bool,
	send func(first, last int, apart bool) (sent int, bytes int64, err error), fail func(first, last int, err error)) {
	failures := 0
	for first := 0; first < n; {
		last := min(n, first+s.Portion(w))
		began := localcache.Now()
		sent, bytes, err := send(first, last, int64(last-first)*max(w.bytes.Load(), KeyBytes) > apartBytes)
		if !IsNetworkError(err) {
			s.Moved(w, sent, bytes, began)
			first, failures = first+sent, 0
			continue
		}
		failures++
		tooMuch := errors.Is(err, context.DeadlineExceeded) && !Expired(ctx)
		if tooMuch {
			s.portions.timedOut()
			if again && failures == 1 && (first > 0 || sent > firstPortionKeys) {
				continue
			}
		}
		if failures > 1 || Expired(ctx) {
			sent = n - first
		}
		fail(first, first+sent, err)
		first += sent
	}
}

// apart gives commands that are sent together a connection that nobody shares, if there are any: see hasApart. It returns the commands.
func (s *Server) apart(redis rueidis.Client, commands rueidis.Commands) rueidis.Commands {
	if !s.hasApart() {
		return commands
	}
	first := commands[0].Commands()
	commands[0] = redis.B().Arbitrary(first[0]).Args(first[1:]...).Blocking()
	return commands
}

// bytesOf returns the length of a command.
func bytesOf(command rueidis.Completed) (bytes int64) {
	for _, part := range command.Commands() {
		bytes += int64(len(part))
	}
	return bytes
}
