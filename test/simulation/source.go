package simulation

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A source is the database behind the caches. It changes only within recorder.record.
type source struct {
	rows        map[item]row         // those that were written
	replaced    map[item]replacement // what a lagging source still shows
	lastVersion int
	queries     int
	fault       action // "" if there is none
	sticks      *step  // makes the next load get stuck
}

// A replacement is a commit, with the row before it.
type replacement struct {
	old row
	by  *write
}

const (
	initialVersion = 1
	slowLoadTime   = 300 * ms
	crawlLoadTime  = 900 * ms
	slowKeyTime    = 100 * ms
	storeTime      = 10 * ms
)

var (
	errSource = errors.New("the source is down")
	errNoRow  = errors.New("no row") // the option NotFound
)

func initialRow(key int) row { return row{initialVersion, key != absentKey} }

func (s *source) row(i item) row {
	if r, ok := s.rows[i]; ok {
		return r
	}
	return initialRow(i.key)
}

func newValue(key, version, load int) value {
	v := value{Key: key, Version: version, Load: load, Expires: time.Now().Add(tokenTTL).UnixNano(), Read: new(false)}
	if key == largeKey {
		v.Padding = padding
	}
	return v
}

type (
	loadFunc     = func(context.Context, string) (value, error)
	loadManyFunc = func(context.Context, []string) (map[string]value, error)
)

// loader returns the loader that a call passes. If owner is nil, it is that of the cache.
func (w *world) loader(node, cache int, owner *call) loadFunc {
	return func(ctx context.Context, key string) (value, error) {
		values, err := w.loadRows(ctx, node, cache, owner, []string{key})
		v, found := values[key]
		if err == nil && !found {
			err = cmp.Or(w.config.NotFound, nearcache.ErrNotFound)
		}
		return v, err
	}
}

// batchLoader is loader for batches.
func (w *world) batchLoader(node, cache int, owner *call) loadManyFunc {
	return func(ctx context.Context, keys []string) (map[string]value, error) {
		return w.loadRows(ctx, node, cache, owner, keys)
	}
}

// loadRows is every loader. It reads first and then takes its time, so that a write can overtake it.
func (w *world) loadRows(ctx context.Context, node, cache int, owner *call, keys []string) (map[string]value, error) {
	l := &load{node: node, cache: cache, caller: callerOf(ctx), outcome: failed, rows: make(map[item]row, len(keys))}
	l.owner, l.transaction = owner, w.transactionOf(ctx)
	var id int
	var fault action
	var sticks *step
	var hidden map[item]replacement
	w.record(func(now moment) {
		l.span = span{now, never}
		w.h.loads = append(w.h.loads, l)
		id, fault = len(w.h.loads), w.source.fault
		sticks, w.source.sticks = w.source.sticks, nil
		for _, key := range keys {
			i := item{cache, number(key)}
			l.rows[i] = w.source.row(i)
			if last := w.source.replaced[i]; w.lagsBehind(l, last.by) {
				lists.Put(&hidden, i, last)
			}
			t := w.timeline(i)
			t.loads = append(t.loads, l)
		}
	})
	defer w.record(func(now moment) { l.ended, l.cancelled = now, l.outcome == failed && ctx.Err() != nil })
	w.readReplica(ctx, l, hidden)
	if fault == failInputs && l.caller != nil && l.caller.inner {
		fault = failSource
	}
	for _, key := range keys {
		if err := w.readInput(ctx, l, number(key)); err != nil {
			return nil, err
		}
	}
	w.record(func(now moment) { l.queried = now })
	if sticks != nil {
		l.outcome = stuck
		w.stick(sticks.lasts)
	} else if err := w.queryFor(ctx, l, fault); err != nil {
		return nil, err
	} else {
		l.outcome = succeeded
	}
	values := make(map[string]value, len(keys))
	for i, r := range l.rows {
		if w.limitsTTL {
			nearcache.LimitTTL(ctx, i.key, w.ttlLimit(i, r))
		}
		if r.exists {
			values[strconv.Itoa(i.key)] = newValue(i.key, r.version, id)
		}
	}
	return values, nil
}

// readInput makes the read that a nested or recursive loader needs for one key.
func (w *world) readInput(ctx context.Context, l *load, key int) error {
	var input *read
	switch {
	case w.nested && l.cache == 1:
		if input = w.read(ctx, l.inputCall(0, key))[0]; input.err == nil {
			l.rows[item{l.cache, key}] = row{input.value.Version, input.found}
			w.record(func(moment) {
				if commit := w.h.hiddenFrom(input); commit != nil { // a copy of an excused row is as old
					lists.Put(&l.behind, item{l.cache, key}, commit)
				}
			})
		}
	case w.recursive && key < hotKeys:
		distance := hotKeys
		if l.owner != nil && l.owner.keys > 0 { // a batch that read one of its own keys would wait for itself
			distance = largeBatch
		}
		input = w.read(ctx, l.inputCall(l.cache, distance+key))[0]
	default:
		return nil
	}
	l.staleInput = l.staleInput || input.err == nil && input.stale
	return input.err
}

// inputCall returns the read that a loader makes.
func (l *load) inputCall(cache, key int) *call {
	s := step{do: getItem, node: l.node, cache: cache, key: key, inTransaction: l.transaction != nil}
	return &call{step: s, inner: true, transaction: l.transaction}
}

// stick ignores the context of the load, until the load is abandoned and then some.
func (w *world) stick(lasts time.Duration) {
	defer w.beginEvent(stickLoader, everyNode)()
	if lasts == 0 && w.config.RequestScoped {
		lasts = time.Second // the loader holds its caller, so the run could not end
	}
	if lasts == 0 {
		<-w.ctx.Done()
		return
	}
	_ = background.Pause(w.ctx, w.abandonedAfter()+lasts) // the end of the run frees it too
}

// queryFor makes the query of a load.
func (w *world) queryFor(ctx context.Context, l *load, fault action) error {
	takes := w.loadTime
	if fault == slowBatches {
		takes = time.Duration(len(l.rows)) * slowKeyTime
	}
	return throughDataloader(ctx, l.caller, func(ctx context.Context) error { return w.query(ctx, fault, takes) })
}

// query takes the time of one query, and fails as the fault says.
func (w *world) query(ctx context.Context, fault action, takes time.Duration) error {
	w.record(func(moment) {
		if w.source.queries++; w.uneven && w.source.queries%2 == 1 {
			takes *= 3
		}
	})
	switch fault {
	case hangSource:
		<-ctx.Done()
	case slowSource:
		takes = slowLoadTime
	case crawlSource:
		takes = crawlLoadTime
	}
	if err := errors.Join(background.Pause(ctx, takes), ctx.Err()); err != nil {
		return err
	}
	switch fault {
	case failSource:
		return errSource
	case panicSource:
		panic(errSource)
	}
	return nil
}

// storeRow is Config.Store and Config.Remove. It commits halfway through, so that other writers can come before and after.
func (w *world) storeRow(ctx context.Context, key string) error {
	var fault action
	w.record(func(moment) { fault = w.source.fault })
	if err := w.query(ctx, fault, storeTime/2); err != nil {
		return err
	}
	if w.sourced() {
		w.commit(callerOf(ctx), number(key))
	}
	return background.Pause(ctx, storeTime/2)
}

// commit applies to the source what a call writes under a key.
func (w *world) commit(c *call, key int) {
	w.record(func(now moment) {
		for _, write := range c.writes {
			if write.item.key == key {
				w.source.replaced[write.item] = replacement{w.source.row(write.item), write}
				w.source.rows[write.item] = row{write.version, !write.deletes}
				write.changed, write.settled = now, now
			}
		}
	})
}
