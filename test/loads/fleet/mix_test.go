package fleet_test

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/test/loads/fleet"
	"github.com/go-nearcache/nearcache/test/loads/service"
)

var paths = []service.Path{service.Direct, service.Unstored, service.OuterLoader, service.Input, service.Computation}

// tenSlots returns a mix that allows 50 queries of 200 ms a second.
func tenSlots(classes ...service.Class) service.Mix {
	return service.Mix{Slots: 10, Classes: classes, From: 5 * time.Second, Until: 25 * time.Second}
}

func requests(path service.Path, rate float64, timeout time.Duration) service.Class {
	return service.Class{Path: path, Rate: rate, Keys: 1, Query: 200 * ms, Ending: service.AtDeadline, Timeout: timeout}
}

func job(path service.Path, workers int) service.Class {
	c := requests(path, 0, 30*time.Second)
	c.Workers = workers
	return c
}

// afterALock counts the reads from 10 s after a lock of 3 s.
func afterALock(m service.Mix) service.Mix {
	m.Lock, m.From = 3*time.Second, 14*time.Second
	return m
}

// wantFailures allows a percentage of each class's reads to fail. The pool's draw cannot be seeded, so the pool is
// only logged.
func wantFailures(t *testing.T, m service.Mix, percents ...float64) {
	t.Helper()
	pool := runMix(t, m, fleet.Pooled).Classes
	for i, got := range runMix(t, m, fleet.Limited).Classes {
		t.Logf("%v: %.1f %% fail, and %.1f %% on a pool", m.Classes[i], got.FailedPercent(), pool[i].FailedPercent())
		if got.Reads == 0 || got.FailedPercent() > percents[i] {
			t.Errorf("%d of %d reads failed, want at most %v %%", got.Failed, got.Reads, percents[i])
		}
	}
}

func TestOverloadOfCancelledReaders(t *testing.T) {
	for _, path := range paths {
		readers := requests(path, 65, time.Second)
		readers.Ending = service.Cancelled
		wantFailures(t, tenSlots(readers), 33)
	}
}

// MinPatience is far longer than these readers wait, and would keep their slow loads running.
func TestOverloadOfReadersThatAreCancelledSoon(t *testing.T) {
	readers := requests(service.Direct, 650, 50*ms)
	readers.Ending, readers.Query = service.Cancelled, 20*ms
	m := tenSlots(readers)
	m.Spread = service.LongTail
	m.From, m.Until = time.Second, 3*time.Second
	wantFailures(t, m, 22)
}

func TestRequestsBesideAJobRecoverFromALock(t *testing.T) {
	for _, path := range paths {
		m := afterALock(tenSlots(job(path, 16), requests(path, 20, 250*ms)))
		m.Classes[0].Query, m.Classes[1].Query = 50*ms, 50*ms
		m.From, m.Until = 9*time.Second, 14*time.Second
		wantFailures(t, m, 0, 8)
	}
}

// Their queue never empties, so the draw must end by itself.
func TestWorkersThatFitRecoverFromALock(t *testing.T) {
	workers := job(service.Direct, 40)
	workers.Timeout = 1150 * ms
	wantFailures(t, afterALock(tenSlots(workers)), 1)
}

// A page needs 4.2 s of its 5 s. If the draw loses it, its last input has usually just begun to wait.
func TestPagesWithSeveralInputsRecoverFromALock(t *testing.T) {
	pages := job(service.Input, 70)
	pages.Keys, pages.Timeout = 3, 5*time.Second
	m := afterALock(tenSlots(pages))
	m.From, m.Until = 40*time.Second, 60*time.Second
	wantFailures(t, m, 1)
}

// The long waits of earlier inputs must not end a draw that is needed. A pool fails half of these pages.
func TestOverloadOfPagesWithSeveralInputs(t *testing.T) {
	pages := requests(service.Input, 22, 2*time.Second)
	pages.Keys = 3
	wantFailures(t, tenSlots(pages), 80)
}

func TestHotKeysPassTheBacklogOfAJob(t *testing.T) {
	for _, path := range []service.Path{service.Direct, service.OuterLoader, service.Input, service.Computation} {
		hot := requests(path, 60, time.Second)
		hot.HotKeys = 2
		wantFailures(t, tenSlots(job(path, 100), hot), 0, 5)
	}
}

func TestNestedLoadsOfAJobDoNotStarveRequests(t *testing.T) {
	wantFailures(t, tenSlots(job(service.Input, 16), requests(service.Direct, 5, time.Second)), 0, 8)
}

func TestNestedLoadsOfAJobShareAFewSlots(t *testing.T) {
	for _, slots := range []int{2, 3} {
		m := tenSlots(job(service.Input, 6), requests(service.Direct, 2, 2*time.Second))
		m.Slots = slots
		wantFailures(t, m, 0, 5)
	}
}

func TestHotKeysPassTheNestedLoadsOfAJob(t *testing.T) {
	hot := requests(service.Direct, 60, time.Second)
	hot.HotKeys = 2
	wantFailures(t, tenSlots(job(service.Input, 100), hot), 0, 5)
}

// The pages wait for 3 s. If the two workers kept their share, that would be 4 to 6 s.
func TestTwoWorkersYieldToManyNestedLoads(t *testing.T) {
	for _, slots := range []int{2, 4, 8} {
		pages := job(service.Input, 15*slots)
		pages.Timeout = 3600 * ms
		m := tenSlots(pages, job(service.Direct, 2))
		m.Slots = slots
		wantFailures(t, m, 1, 0)
	}
}

// The pages need 85 % of the slots, so the job must not keep a quarter.
func TestSmallJobYieldsToNestedLoads(t *testing.T) {
	m := tenSlots(job(service.Direct, 3), requests(service.Input, 34, 2*time.Second))
	m.Slots = 8
	wantFailures(t, m, 0, 2)
}

// If nested loads shared the draw, they would run into the timeouts of their outer loads.
func TestNestedLoadsPassTheBacklogOfAJob(t *testing.T) {
	hurried := requests(service.Direct, 1, 300*ms) // their losses start a draw
	wantFailures(t, tenSlots(job(service.Direct, 100), hurried, requests(service.Input, 25, time.Second)), 0, 100, 1)
}
