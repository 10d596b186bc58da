package harness

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/go-nearcache/nearcache"
)

// Always returns a loader that has one value for every key.
func Always(value string) func(context.Context, string) (string, error) {
	return func(context.Context, string) (string, error) { return value, nil }
}

// LoadedBy is a cache on a node of its own whose loader stops at a checkpoint.
func LoadedBy(t *testing.T, server Redis, stop *Checkpoint) (*nearcache.Client, *nearcache.Cache[string], *atomic.Int64) {
	t.Helper()
	loads := new(atomic.Int64)
	options := OptionsFor(server)
	options.MaxStaleness = Endless
	client := Open(t, options)
	cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String(), LoadTimeout: Patience, Load: func(ctx context.Context, key string) (string, error) {
		loads.Add(1)
		stop.Pass()
		return "loaded " + key, nil
	}})
	return client, cache, loads
}

// WriteThrough is a source that is written through a cache.
type WriteThrough struct {
	*Source
	Fail atomic.Pointer[error]
	Stop *Checkpoint
}

// Store is a Config.Store.
func (s *WriteThrough) Store(_ context.Context, key, value string) error {
	s.Stop.Pass()
	if fail := s.Fail.Load(); fail != nil {
		return *fail
	}
	s.Set(key, value)
	return nil
}

// Remove is a Config.Remove.
func (s *WriteThrough) Remove(_ context.Context, key string) error {
	if fail := s.Fail.Load(); fail != nil {
		return *fail
	}
	s.Delete(key)
	return nil
}

// Config returns the configuration of a cache that writes through to the source.
func (s *WriteThrough) Config() nearcache.Config[string] {
	return nearcache.Config[string]{Codec: nearcache.String(), LoadTimeout: Patience, Load: s.Load, Store: s.Store, Remove: s.Remove}
}

// A Source is the database behind a cache.
type Source struct {
	Mu    sync.Mutex
	Items map[string]string
	Loads atomic.Int64
}

// NewSource returns a source that holds items.
func NewSource(items map[string]string) *Source { return &Source{Items: items} }

// Set writes an item without telling any cache.
func (s *Source) Set(key, value string) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.Items[key] = value
}

// Delete removes an item without telling any cache.
func (s *Source) Delete(key string) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	delete(s.Items, key)
}

// Load is a loader.
func (s *Source) Load(_ context.Context, key string) (string, error) {
	s.Loads.Add(1)
	s.Mu.Lock()
	defer s.Mu.Unlock()
	value, ok := s.Items[key]
	if !ok {
		return "", fmt.Errorf("source: no %q: %w", key, nearcache.ErrNotFound)
	}
	return value, nil
}
