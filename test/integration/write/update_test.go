package write_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// What Update changes is what the source holds, although somebody commits and deletes the key while Update loads the item.
func TestUpdateOfWhatChangesDuringItsLoad(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	db := NewSource(map[string]string{"k": "old"})
	changed := false
	load := func(ctx context.Context, key string) (string, error) {
		value, err := db.Load(ctx, key)
		if !changed {
			changed = true
			db.Set("k", "new")
			server.Do(t, "DEL", Prefix+key)
		}
		return value, err
	}
	cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Codec: nearcache.String(), Load: load,
		Store: func(_ context.Context, key, value string) error {
			db.Set(key, value)
			return nil
		}})
	value, err := cache.Update(Bounded(t), "k", func(current string, exists bool) (string, error) {
		if !exists {
			t.Error("an item that the source has does not exist")
		}
		return current + "er", nil
	})
	if value != "newer" || err != nil || db.Items["k"] != "newer" {
		t.Errorf("%q, %v; the source holds %q", value, err, db.Items["k"])
	}
	Want(t, cache, "k", "newer")
}

// Redis keeps nothing of what the loader returns, and Update changes it all the same.
func TestUpdateOfWhatIsNotKept(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	for name, config := range map[string]nearcache.Config[string]{
		"over":    {Entry: func(_, value string) nearcache.EntryOptions { return nearcache.EntryOptions{NoStore: value == "old"} }},
		"lagging": {SourceLag: time.Minute},
		"long":    {MaxValueBytes: len("newer"), Load: func(context.Context, string) (string, error) { return "too long", nil }},
	} {
		config.Name, config.Prefix, config.Codec = name, Prefix+name+":", nearcache.String()
		if config.Load == nil {
			config.Load = func(context.Context, string) (string, error) { return "old", nil }
		}
		cache := NewCache(t, client, config)
		Check(t, cache.Delete(t.Context(), "k"))
		loaded, _ := config.Load(t.Context(), "k")
		value, err := cache.Update(Bounded(t), "k", func(current string, exists bool) (string, error) {
			if current != loaded || !exists {
				t.Errorf("%s: the value to change is %q, %t", name, current, exists)
			}
			return "newer", nil
		})
		if value != "newer" || err != nil {
			t.Errorf("%s: %q, %v", name, value, err)
		}
		Want(t, cache, "k", "newer")
	}
}

// However Update ends, nobody waits for the lease that it has loaded under.
func TestUpdateLeavesNoLease(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	load := NewCheckpoint(t)
	cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Codec: nearcache.String(), LoadTimeout: Patience,
		Load: func(context.Context, string) (string, error) {
			load.Pass()
			return "loaded", nil
		}})
	refusal := errors.New("no")
	left, leave := context.WithCancel(t.Context())
	for name, update := range map[string]func(key string) error{
		"change fails": func(key string) error {
			_, err := cache.Update(t.Context(), key, func(string, bool) (string, error) { return "", refusal })
			return err
		},
		"change panics": func(key string) (err error) {
			defer func() { err, _ = recover().(error) }()
			_, err = cache.Update(t.Context(), key, func(string, bool) (string, error) { panic(refusal) })
			return err
		},
		"the caller leaves": func(key string) error {
			load.Arm()
			go func() {
				<-load.Reached
				leave()
			}()
			_, err := cache.Update(left, key, func(string, bool) (string, error) { return "", nil })
			load.Release()
			if errors.Is(err, context.Canceled) {
				err = refusal
			}
			return err
		},
	} {
		if err := update(name); !errors.Is(err, refusal) {
			t.Errorf("%s: %v", name, err)
		}
		// A load whose caller has left keeps its lease until the loader returns.
		Eventually(t, name+": the lease is released", func() bool {
			_, there := Stored(t, server, Prefix+name)
			return !there
		})
		Want(t, cache, name, "loaded")
	}
}

// A codec may retain the bytes that Redis returned. Changing such a value in place must not look like another writer's change.
func TestUpdateChangesBytesInPlace(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), nearcache.Config[[]byte]{Codec: nearcache.Bytes()})
		Check(t, cache.Set(t.Context(), "k", []byte("a")))
		_, err := cache.Update(t.Context(), "k", func(current []byte, _ bool) ([]byte, error) {
			current[0]++
			return current, nil
		})
		Check(t, err)
		if value := Get(t, cache, "k"); string(value) != "b" {
			t.Errorf("got %q, want \"b\"", value)
		}
	})
}

// Readers on many nodes keep loading an item that Redis does not store. Update must not wait until it gets the lease.
func TestUpdateOvertakesLoadsThatStoreNothing(t *testing.T) {
	const nodes, loadTime = 12, 200 * time.Millisecond
	for name, lag := range map[string]time.Duration{"absent": 0, "within SourceLag": time.Minute} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartRedis(t)
			config := nearcache.Config[string]{Codec: nearcache.String(), SourceLag: lag, Load: func(context.Context, string) (string, error) {
				if time.Sleep(loadTime); lag > 0 {
					return "old", nil
				}
				return "", nearcache.ErrNotFound
			}}
			writer := NewCache(t, Open(t, OptionsFor(server)), config)
			ctx, stop := context.WithCancel(t.Context())
			var readers sync.WaitGroup
			defer readers.Wait()
			defer stop()
			for range nodes {
				reader := NewCache(t, Open(t, OptionsFor(server)), config)
				readers.Go(func() {
					for ctx.Err() == nil {
						_, _ = reader.Get(ctx, "k")
						time.Sleep(loadTime / 10)
					}
				})
			}
			for range 5 {
				Check(t, writer.Delete(ctx, "k"))
				time.Sleep(3 * loadTime)
				began := time.Now()
				_, err := writer.Update(Bounded(t), "k", func(string, bool) (string, error) { return "new", nil })
				if took := time.Since(began); err != nil || took > 3*loadTime {
					t.Errorf("Update took %v, and a load takes %v: %v", took, loadTime, err)
				}
			}
		})
	}
}
