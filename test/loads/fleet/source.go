package fleet

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/test/loads/service"
)

// A source answers the queries of all nodes. A query obeys its context, and then frees its capacity at once.
type source struct {
	service   service.Service
	limits    []limit    // by node
	processor *processor // is used only for service.Cores
	log       *Log
}

func newSource(t *testing.T, s service.Service, log *Log) *source {
	limits := slices.Repeat([]limit{newLimit(s.Source)}, s.Nodes)
	for node := range limits {
		switch s.Source.Limit {
		case service.NodePool:
			limits[node] = newLimit(s.Source)
		case service.SQLPool:
			limits[node] = newSQLPool(t, s.Source.Capacity)
		}
	}
	return &source{service: s, limits: limits, processor: newProcessor(s.Source.Capacity), log: log}
}

func (s *source) load(ctx context.Context, node int, names []string) (map[string]string, error) {
	keys := make([]int, len(names))
	for i, name := range names {
		key, err := strconv.Atoi(name)
		if err != nil {
			return nil, err
		}
		keys[i] = key
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	if node == 0 {
		if err := s.hangDuring(ctx, service.SickNode); err != nil {
			return nil, err
		}
	}
	release, err := s.limits[node].admit(ctx, keys)
	if err != nil && !errors.Is(err, errRefused) {
		return nil, err // the query gave up before it reached the source
	}
	began := s.log.now()
	if err == nil {
		err = s.query(ctx, keys)
		release()
	}
	s.log.addQuery(node, keys, began, err)
	if err != nil {
		return nil, err
	}
	return s.rows(keys), nil
}

// update writes rows, and reports whether it got a connection.
func (s *source) update(ctx context.Context, node int, keys []int) (connected bool, err error) {
	release, err := s.limits[node].admit(ctx, keys)
	if err != nil {
		return false, err
	}
	defer release()
	if err := s.hangDuring(ctx, service.LockedSource); err != nil {
		return true, err
	}
	return true, sleep(ctx, s.service.Source.Update)
}

// rows returns the items that exist.
func (s *source) rows(keys []int) map[string]string {
	existing := slices.DeleteFunc(slices.Clone(keys), func(key int) bool {
		return s.service.Source.IsAbsent(key) || s.service.Event.Affects(service.DeletedRows, key, s.log.now())
	})
	return items(names(existing))
}

func (s *source) query(ctx context.Context, keys []int) error {
	if s.service.Event.Affects(service.BrokenRows, slices.Min(keys), s.log.now()) {
		return errRefused
	}
	if err := s.hangDuring(ctx, service.LockedSource); err != nil {
		return err
	}
	if slices.ContainsFunc(keys, s.service.IsSickKey) {
		if err := s.hangDuring(ctx, s.service.Event.Kind); err != nil {
			return err
		}
	}
	takes := s.service.Source.Duration(keys)
	if event := s.service.Event; event.Covers(service.SlowSource, s.log.now()) {
		takes *= time.Duration(event.Factor)
	}
	if s.service.Transactions {
		if tx, ok := ctx.Value(transactionKey{}).(*transaction); ok {
			return tx.query(ctx, takes)
		}
	}
	if s.service.Source.Limit == service.Cores {
		return s.processor.query(ctx, takes)
	}
	return sleep(ctx, takes)
}

// hangDuring waits until the end of the event, if an event of that kind is in force.
func (s *source) hangDuring(ctx context.Context, kind service.EventKind) error {
	event, now := s.service.Event, s.log.now()
	if !event.Covers(kind, now) {
		return nil
	}
	return sleep(ctx, event.At+event.Lasts-now)
}

func sleep(ctx context.Context, length time.Duration) error {
	select {
	case <-time.After(length):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
