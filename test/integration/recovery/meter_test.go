//go:build full

package recovery_test

import (
	"cmp"
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/redis/rueidis"
)

const (
	clockInterval = 500 * time.Millisecond // between writes of the clock key
	probeInterval = 100 * time.Millisecond
)

// A second holds the measurements of the calls that began in one second.
type second struct {
	requests, failed int
	failure          error         // the first one
	lag              time.Duration // the greatest age of the clock key in an answer
	redisWork        time.Duration
	cpuWork          time.Duration

	gets    int // by another program, on the first shard
	getTime time.Duration
}

// A meter sends a service its traffic, and measures each second.
type meter struct {
	redis   *redis
	service service
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex
	current *second
}

func startMeter(t *testing.T, r *redis, s service) *meter {
	m := &meter{redis: r, service: s, current: new(second)}
	m.ctx, m.cancel = context.WithCancel(t.Context())
	writer, bystander := r.client(false), r.client(true)
	m.every(clockInterval, func(ctx context.Context, _ int, _ *second) {
		now := strconv.FormatInt(time.Now().UnixNano(), 10)
		writer.Do(ctx, writer.B().Set().Key(s.clockKey).Value(now).Build()) // a failure shows as lag
	})
	m.every(time.Second/time.Duration(s.rate), m.request)
	m.every(probeInterval, m.readClock)
	m.every(probeInterval, func(ctx context.Context, _ int, at *second) { m.get(ctx, bystander, at) })
	return m
}

// every starts calls at a steady rate, whether or not earlier calls have ended.
func (m *meter) every(interval time.Duration, call func(ctx context.Context, n int, at *second)) {
	m.running.Go(func() {
		for n := 0; m.ctx.Err() == nil; n++ {
			m.mu.Lock()
			at := m.current
			m.mu.Unlock()
			m.running.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), m.service.deadline)
				defer cancel()
				call(ctx, n, at)
			})
			time.Sleep(interval)
		}
	})
}

func (m *meter) request(ctx context.Context, n int, at *second) {
	err := cmp.Or(m.service.serve(ctx, n), ctx.Err()) // a late answer is a failure too
	m.mu.Lock()
	defer m.mu.Unlock()
	at.requests++
	if err != nil {
		at.failed++
		at.failure = cmp.Or(at.failure, err)
	}
}

func (m *meter) readClock(ctx context.Context, n int, at *second) {
	lag := m.service.deadline // without an answer
	text, _ := m.service.readClock(ctx, n)
	if written, err := strconv.ParseInt(text, 10, 64); err == nil {
		lag = time.Since(time.Unix(0, written))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	at.lag = max(at.lag, lag)
}

func (m *meter) get(ctx context.Context, bystander rueidis.Client, at *second) {
	began := time.Now()
	bystander.Do(ctx, bystander.B().Get().Key("other").Build())
	m.mu.Lock()
	defer m.mu.Unlock()
	at.gets++
	at.getTime += time.Since(began)
}

func (m *meter) cpuWork() time.Duration {
	if m.service.cpu == nil {
		return 0
	}
	return time.Duration(m.service.cpu.worked.Load())
}

// measureWhile counts the time of do as one second. The result is complete after stop.
func (m *meter) measureWhile(do func()) *second {
	at := new(second)
	m.mu.Lock()
	m.current = at
	m.mu.Unlock()
	redisWork, cpuWork := m.redis.totalWork(), m.cpuWork()
	do()
	at.redisWork, at.cpuWork = m.redis.totalWork()-redisWork, m.cpuWork()-cpuWork
	return at
}

// measure lets some seconds pass. The result is complete after stop.
func (m *meter) measure(duration time.Duration) (seconds period) {
	for range duration / time.Second {
		seconds = append(seconds, m.measureWhile(func() { time.Sleep(time.Second) }))
	}
	return seconds
}

// stop ends the traffic, and waits for the running calls.
func (m *meter) stop() {
	m.cancel()
	m.running.Wait()
}
