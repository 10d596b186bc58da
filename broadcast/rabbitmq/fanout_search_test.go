package rabbitmq

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// A fakeRoster answers probes as the broker does.
type fakeRoster struct {
	roundTrip time.Duration
	onProbe   func() // runs under mu; may be nil

	mu                sync.Mutex
	refusing, evicted []string
	probes            int
}

func (r *fakeRoster) refuses(suffixes ...string) bool {
	time.Sleep(r.roundTrip)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.probes++
	if r.onProbe != nil {
		r.onProbe()
	}
	return slices.ContainsFunc(r.refusing, func(name string) bool {
		return slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(name, suffix) })
	})
}

func (r *fakeRoster) evict(name string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.evicted = append(r.evicted, name)
	r.refusing = slices.DeleteFunc(r.refusing, func(other string) bool { return other == name })
	return nil
}

func (r *fakeRoster) search() { search{r.refuses, r.evict}.run(nameOf("writer")) }

func nameOf(node string) string {
	transport := &fanout{options: FanoutOptions{Options: Options{Node: node}}}
	return transport.rosterName(transport.newQueueName())
}

func TestSearchSpellsEveryName(t *testing.T) {
	for b := range 256 {
		name := nameOf("x-" + strings.Repeat(string([]byte{byte(b)}), 1+b%2*200))
		r := fakeRoster{refusing: []string{name}}
		if r.search(); !slices.Equal(r.evicted, []string{name}) {
			t.Fatalf("evicted %q, want %q", r.evicted, name)
		}
	}
}

func TestSearchTellsSimilarNamesApart(t *testing.T) {
	names := []string{"/a.AB", "/ab.AB", "/b.AB", "/b.BA", "/bb.AB"}
	r := fakeRoster{refusing: slices.Clone(names)}
	r.search()
	if slices.Sort(r.evicted); !slices.Equal(r.evicted, names) {
		t.Errorf("evicted %q, want %q", r.evicted, names)
	}
}

// The queue recovers before each probe of a search in turn.
func TestSearchSparesAQueueThatHasRecovered(t *testing.T) {
	for recovery := 1; ; recovery++ {
		r := fakeRoster{refusing: []string{"/pod.AB"}}
		evictedInTime := false
		r.onProbe = func() {
			if r.probes == recovery {
				evictedInTime, r.refusing = len(r.evicted) > 0, nil
			}
		}
		if r.search(); evictedInTime {
			return
		}
		if len(r.evicted) > 0 {
			t.Fatalf("evicted %q, which has recovered before probe %d", r.evicted, recovery)
		}
	}
}

func TestSearchEndsIfAQueueKeepsRefusing(t *testing.T) {
	for _, result := range []error{nil, errors.New("no majority")} {
		r, deletions := fakeRoster{refusing: []string{"/pod.AB"}}, 0
		search{r.refuses, func(string) error { deletions++; return result }}.run(nameOf("writer"))
		if deletions != 1 {
			t.Errorf("%d deletions with the result %v, want 1", deletions, result)
		}
	}
}

// Spelling one name after the other would take 300 round trips for each.
func TestSearchForThePodsOfADeployment(t *testing.T) {
	const pods, maxRoundTrips, maxProbesPerWriter = 20, 700, 3500
	for _, writers := range []int{1, 3} {
		virtualtime.Test(t, func(t *testing.T) {
			r := fakeRoster{roundTrip: time.Millisecond}
			for i := range pods {
				r.refusing = append(r.refusing, fmt.Sprintf("/checkout-service-5c6b7d8f9a-%05x.M4ZQW7TKB2XH%c", i*50021, 'A'+i/2))
			}
			began := time.Now()
			var all sync.WaitGroup
			for range writers {
				all.Go(r.search)
			}
			all.Wait()
			roundTrips := time.Since(began) / r.roundTrip
			if len(r.refusing) > 0 || roundTrips > maxRoundTrips || r.probes > writers*maxProbesPerWriter {
				t.Errorf("%d writers left %d queues after %d round trips and %d probes",
					writers, len(r.refusing), roundTrips, r.probes)
			}
		})
	}
}
