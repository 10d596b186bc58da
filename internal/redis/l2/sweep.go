package l2

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/redis/topology"
	"github.com/go-nearcache/nearcache/tracking"
)

// A Sweep deletes the keys under a prefix, wherever they move meanwhile.
//
// SCAN covers only the keys that stay on one server process. So a sweep runs in passes, and surveys the servers before and after each.
// A pass scans the owners of slots, and then the importers: a migrating key that the owner's scan misses is on the importer by then.
// The pass covers each slot that has the same owner and importer in both surveys. The next pass takes the other slots.
type Sweep struct {
	Prefix   string
	Delete   func(Batch) error // an error ends the scan of the batch's server
	Serial   bool              // Delete runs on the caller's goroutine; otherwise all servers are scanned at once
	Deadline time.Time         // unless zero, the sweep stops then, after at least one batch of each unfinished server
	Covered  topology.SlotSet  // the slots that need no scan; the sweep adds to them, also before an error
	Cursors  Cursors           // where the sweep has stopped, also after an error; nil at the start
}

// A Batch is some of the keys that a sweep has found.
type Batch struct {
	Keys []string
	More bool // the server has further batches

	// Unlink deletes some of Keys and evicts them from this node. It returns how many existed, and the first error.
	Unlink func(ctx context.Context, keys []string) (removed int64, err error)
}

// Cursors are the positions of a pass, by the run ID of each server. A SCAN cursor is valid only in the process that issued it.
// Relays of all releases store them as JSON, and resume each other's sweeps.
type Cursors map[string]Cursor

// A Cursor is the position of a scan of one server.
type Cursor struct {
	Next uint64 `json:"next"`
	Done bool   `json:"done,omitempty"`
	Pass *pass  `json:"pass,omitempty"` // only under passName; older releases drop it
}

const (
	passName      = "pass"
	importsSuffix = " imports" // follows the run ID for the scan of an importer
)

type pass struct {
	Layout  topology.Layout  `json:"layout"`  // at its start
	Moved   topology.SlotSet `json:"moved"`   // since its start
	Covered topology.SlotSet `json:"covered"` // by earlier passes
}

// maxPasses limits one call. Later passes are short, so a resharding seldom catches the same slot twice.
const maxPasses = 6

var errUnsettled = errors.New("slots or primaries kept moving, so some keys may be left")

// Sweep runs or resumes a sweep. It is done once it has covered every key that existed at its start. Without a deadline, it is done or fails.
func (sc *Scanner) Sweep(ctx context.Context, w *Sweep) (done bool, err error) {
	survey := sc.survey(ctx, w)
	defer func() { survey.Close(ctx) }()
	if len(survey.Holders) == 0 {
		return false, survey.Err
	}
	p := w.Cursors[passName].Pass
	if p == nil {
		if w.Cursors == nil || sc.store.Servers.Slotted() { // slots may have moved behind the cursors of an older release
			w.Cursors = Cursors{}
		}
		p = &pass{Layout: survey.Layout, Covered: w.Covered}
		w.Cursors[passName] = Cursor{Pass: p}
	}
	p.Moved.Merge(p.Layout.Moved(&survey.Layout))
	backoff := background.Backoff{Min: 10 * time.Millisecond, Max: time.Second}
	for passes := 1; ; passes++ {
		for _, imports := range []bool{false, true} {
			if done, err := sc.scanHolders(ctx, w, p, survey, imports); !done {
				return false, err
			}
		}
		survey.Close(ctx)
		if survey = sc.survey(ctx, w); len(survey.Holders) == 0 {
			return false, survey.Err
		}
		p.Moved.Merge(p.Layout.Moved(&survey.Layout))
		p.Covered.Merge(topology.AllSlots().Without(&p.Moved))
		w.Covered = p.Covered
		if p.Covered.Full() {
			return true, nil
		}
		p = &pass{Layout: survey.Layout, Covered: p.Covered}
		w.Cursors = Cursors{passName: {Pass: p}}
		switch {
		case survey.Err != nil && !survey.Unknown.Empty():
			return false, survey.Err
		case passes == maxPasses:
			return false, errUnsettled
		case w.expired():
			return false, nil
		}
		if err := background.Pause(ctx, backoff.Next()); err != nil {
			return false, err
		}
	}
}

// survey probes under a tracked prefix if the sweep's is wider, because the user's ACL may allow only the tracked one.
func (sc *Scanner) survey(ctx context.Context, w *Sweep) *servers.Survey {
	prefix := w.Prefix
	for _, tracked := range sc.store.Servers.Tracked() {
		if strings.HasPrefix(tracked, prefix) && !strings.ContainsAny(tracked, "{}") {
			prefix = tracked
		}
	}
	return sc.store.Servers.Survey(ctx, prefix+ReservedPrefix+"slot")
}

func (w *Sweep) expired() bool { return !w.Deadline.IsZero() && !time.Now().Before(w.Deadline) }

// scanHolders advances the scans of a pass on the owners or on the importers. It skips a server that has gone, whose slots count as moved.
func (sc *Scanner) scanHolders(ctx context.Context, w *Sweep, p *pass, survey *servers.Survey, imports bool) (done bool, err error) {
	var mu sync.Mutex
	done = true
	scan := func(s *servers.Server) error {
		holder, _ := p.Layout.Holder(survey.Holders[slices.Index(survey.Servers, s)].Process)
		name, slots, unlink := holder.Process, holder.Owned.Without(&p.Covered), sc.unlink
		if imports {
			name, slots = name+importsSuffix, holder.Imported.Without(&p.Covered)
			unlink = func(ctx context.Context, keys []string) (int64, error) { return sc.unlinkImported(ctx, s, keys) }
		}
		if slots.Empty() {
			return nil
		}
		mu.Lock()
		at := w.Cursors[name]
		mu.Unlock()
		at, err := w.scan(ctx, s, at, slots, unlink)
		mu.Lock()
		defer mu.Unlock()
		w.Cursors[name], done = at, done && at.Done
		return err
	}
	if !w.Serial {
		err = servers.InParallel(survey.Servers, scan)
		return done, err
	}
	for _, s := range survey.Servers {
		if err := scan(s); err != nil {
			return false, err
		}
	}
	return done, nil
}

// scan passes a server's keys in some slots to Delete. After an error, the cursor is that of the failed batch.
func (w *Sweep) scan(ctx context.Context, s *servers.Server, at Cursor, slots *topology.SlotSet, unlink func(context.Context, []string) (int64, error)) (Cursor, error) {
	for !at.Done {
		batch, err := scanBatch(ctx, s, w.Prefix, at.Next, batchKeys)
		if err != nil {
			return at, err
		}
		keys := lists.Filter(batch.Elements, func(key string) bool { return slots.Has(tracking.Slot(key)) })
		if err := w.Delete(Batch{Keys: keys, More: batch.Cursor != 0, Unlink: unlink}); err != nil {
			return at, err
		}
		if at = (Cursor{Next: batch.Cursor, Done: batch.Cursor == 0}); w.expired() {
			break
		}
	}
	return at, nil
}

// unlinkImported is unlink on the server that imports the keys. Their owner does not redirect there after it has failed over or given up the migration.
func (sc *Scanner) unlinkImported(ctx context.Context, s *servers.Server, keys []string) (removed int64, err error) {
	if len(keys) == 0 {
		return 0, nil
	}
	redis := s.Send.Redis
	var commands rueidis.Commands
	for _, key := range keys {
		commands = append(commands, redis.B().Asking().Build(), redis.B().Unlink().Key(key).Build())
		defer sc.store.Caches.Forget(key)
	}
	err = s.Send.RoundTrip(ctx, "PIPELINE UNLINK", len(commands), func(ctx context.Context) (failure error) {
		for i, result := range redis.DoMulti(ctx, commands...) {
			if err := result.Error(); !reply.Is(err, reply.Moved, reply.Ask) { // after a redirection, the next survey finds the slot moved
				failure = cmp.Or(failure, err)
			}
			if n, _ := result.AsInt64(); i%2 == 1 {
				removed += n
			}
		}
		return failure
	})
	return removed, err
}
