package fleet

import (
	"context"
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/test/loads/service"
)

// CacheAside is the side without the library: GET, load and SET on plain rueidis.
//
// Single reads of one node share a load, as with singleflight.DoChan, and that load outlives its readers. Batches and
// transactions load for themselves. Redis gets half of a read's time, and at most a second.
func CacheAside(s service.Service, option rueidis.ClientOption, load Loader) (Cache, error) {
	return newAside(s, option, load, !s.Transactions)
}

// PerRequest is CacheAside without singleflight. Each read makes its own query, which ends with that read.
func PerRequest(s service.Service, option rueidis.ClientOption, load Loader) (Cache, error) {
	return newAside(s, option, load, false)
}

func newAside(s service.Service, option rueidis.ClientOption, load Loader, shares bool) (Cache, error) {
	option.DisableRetry = true
	redis, err := rueidis.NewClient(option)
	a := &aside{service: s, redis: redis, load: load, shares: shares, flights: make(map[string]*flight)}
	a.slots = unlimited{}
	if s.MaxConcurrentLoads > 0 {
		a.slots = make(pool, s.MaxConcurrentLoads)
	}
	return a, err
}

const redisTimeout = time.Second

type aside struct {
	service service.Service
	redis   rueidis.Client
	load    Loader
	shares  bool           // single reads share a load
	slots   limit          // a semaphore in place of MaxConcurrentLoads
	running sync.WaitGroup // the flights

	mu      sync.Mutex
	flights map[string]*flight
}

type flight struct {
	done   chan struct{}
	values map[string]string
	err    error
}

func (a *aside) Get(ctx context.Context, key string) (string, error) {
	keys := []string{key}
	if !a.shares {
		values, err := a.GetMany(ctx, keys)
		return values[key], err
	}
	values, missing, answered := a.fetch(ctx, keys)
	if len(missing) == 0 {
		return values[key], nil
	}
	f := a.join(key, answered)
	select {
	case <-f.done:
		return f.values[key], f.err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

func (a *aside) join(key string, store bool) *flight {
	a.mu.Lock()
	defer a.mu.Unlock()
	if f := a.flights[key]; f != nil {
		return f
	}
	f := &flight{done: make(chan struct{})}
	a.flights[key] = f
	a.running.Go(func() {
		f.values, f.err = a.fill(context.Background(), []string{key}, store)
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.flights, key)
		close(f.done)
	})
	return f
}

func (a *aside) GetMany(ctx context.Context, keys []string) (map[string]string, error) {
	values, missing, answered := a.fetch(ctx, keys)
	if len(missing) == 0 {
		return values, nil
	}
	loaded, err := a.fill(ctx, missing, answered)
	maps.Copy(values, loaded)
	return values, err
}

// fetch treats a failure of Redis as a miss.
func (a *aside) fetch(ctx context.Context, keys []string) (values map[string]string, missing []string, answered bool) {
	timeout := redisTimeout
	if deadline, limited := ctx.Deadline(); limited {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	commands := make(rueidis.Commands, len(keys))
	for i, key := range keys {
		commands[i] = a.redis.B().Get().Key(prefix + key).Build()
	}
	values, answered = make(map[string]string), true
	for i, reply := range a.redis.DoMulti(ctx, commands...) {
		value, err := reply.ToString()
		if err == nil {
			values[keys[i]] = value
			continue
		}
		missing = append(missing, keys[i])
		answered = answered && rueidis.IsRedisNil(err)
	}
	return values, missing, answered
}

func (a *aside) fill(ctx context.Context, keys []string, store bool) (map[string]string, error) {
	release, err := a.slots.admit(ctx, nil)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, a.service.LoadTimeout)
	defer cancel()
	values, err := a.load(ctx, keys)
	release()
	if err == nil && store {
		_ = a.SetMany(ctx, values) // the reader has its values anyway
	}
	return values, err
}

func (a *aside) SetMany(ctx context.Context, items map[string]string) error {
	ctx, cancel := context.WithTimeout(ctx, redisTimeout)
	defer cancel()
	var commands rueidis.Commands
	for key, value := range items {
		commands = append(commands, a.redis.B().Set().Key(prefix+key).Value(value).Px(a.service.TTL).Build())
	}
	for _, reply := range a.redis.DoMulti(ctx, commands...) {
		if err := reply.Error(); err != nil {
			return err
		}
	}
	return nil
}

func (a *aside) Delete(ctx context.Context, name string) error {
	key, _ := strconv.Atoi(name)
	var pages []string
	for _, page := range names(a.service.List(key)) {
		pages = append(pages, prefix+page)
	}
	return a.redis.Do(ctx, a.redis.B().Del().Key(pages...).Build()).Error()
}

func (a *aside) Close() {
	a.running.Wait()
	a.redis.Close()
}
