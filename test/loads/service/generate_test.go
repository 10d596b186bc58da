package service

import (
	"cmp"
	"reflect"
	"slices"
	"testing"
	"time"
)

const testedSeeds = 500

func TestSeedDecidesTheService(t *testing.T) {
	for seed := range uint64(20) {
		if !reflect.DeepEqual(Generate(seed), Generate(seed)) {
			t.Errorf("seed %d gives two different services", seed)
		}
		if reflect.DeepEqual(Generate(seed).Requests, Generate(seed+1).Requests) {
			t.Errorf("seeds %d and %d give the same requests", seed, seed+1)
		}
	}
}

func TestServicesAreValid(t *testing.T) {
	for seed := range uint64(testedSeeds) {
		s := Generate(seed)
		if !slices.IsSortedFunc(s.Requests, func(a, b Request) int { return cmp.Compare(a.At, b.At) }) {
			t.Errorf("seed %d: the requests are out of order", seed)
		}
		for _, r := range s.Requests {
			if s.Event.Kind == KilledNode && r.Node == 0 && r.At >= s.Event.At {
				t.Fatalf("seed %d: %+v goes to the killed node", seed, r)
			}
			if takes := s.Source.Duration(r.Keys); takes >= min(s.LoadTimeout, s.TTL) {
				t.Fatalf("seed %d: a healthy load of %v outlasts LoadTimeout or the TTL:\n%v", seed, takes, s)
			}
			if distinct := slices.Compact(slices.Sorted(slices.Values(r.Keys))); len(distinct) != len(r.Keys) {
				t.Fatalf("seed %d: %+v repeats a key", seed, r)
			}
		}
	}
}

// Each situation has been harmed by a rule that helped another one.
func TestSeedsCoverKnownSituations(t *testing.T) {
	outlastsHalf := func(d time.Duration, s Service) bool { return s.Traffic.Deadline/2 < d && d < s.Traffic.Deadline }
	settles := func(s Service) bool {
		_, ok := s.SettledAt()
		return ok
	}
	situations := map[string]func(Service) bool{
		"a long batch beside fast single reads": func(s Service) bool {
			deadline := s.Traffic.Deadline
			return s.Traffic.JobSize == 500 && s.Source.Load < deadline && deadline < s.longestLoad()
		},
		"a load that must not run twice": func(s Service) bool {
			return s.Source.Limit == OncePerKey && s.Nodes > 1 && outlastsHalf(s.Source.Load, s)
		},
		"a few reports that outlast every deadline": func(s Service) bool {
			return s.missesFail() && s.Source.Load > 5*time.Second && s.Keys <= 50
		},
		"a short pause during a burst for stored items": func(s Service) bool {
			shortPause := s.Event.Kind == RedisPause && s.Event.Lasts < time.Second && outlastsHalf(s.Event.Lasts, s)
			return shortPause && s.StoredPercent == 90 && s.Traffic.Bursts > 0 && s.Source.Load > s.Traffic.Deadline/2
		},
		"a transaction while another node loads": func(s Service) bool {
			return s.Transactions && s.Nodes > 1 && outlastsHalf(s.Source.Load, s)
		},
		"a slow source with a pool": func(s Service) bool {
			return s.Event.Kind == SlowSource && s.Source.Limit == Pool
		},
		"a backlog with mixed deadlines": func(s Service) bool {
			return s.Event.Kind == SlowSource && s.Traffic.PatientPercent > 0
		},
		"a locked table with refreshes": func(s Service) bool { return s.Event.Kind == LockedTable && s.RefreshAhead > 0 },
		"a hung tenant under a limit":   func(s Service) bool { return s.Event.Kind == HungTenant && s.MaxConcurrentLoads > 0 },
		"a node without a connection":   func(s Service) bool { return s.Event.Kind == SickNode },
		"a heavy item for more nodes than cores": func(s Service) bool {
			return s.Source.Limit == Cores && s.Nodes > s.Source.Capacity && s.missesFail()
		},
		"a timely tail beside not-found results": func(s Service) bool {
			return s.Source.AbsentPercent > 0 && s.Traffic.FanOut && outlastsHalf(s.Source.Tail, s)
		},
		"slow refreshes under the default limit of orphans": func(s Service) bool {
			return s.StaleWhileRevalidate > 0 && s.Source.Load > time.Second && s.Advised.MaxOrphanedLoads == 0
		},
		"a node that starts while a table is locked": func(s Service) bool {
			first := slices.IndexFunc(s.Requests, func(r Request) bool { return r.Node == s.Nodes-1 })
			return s.NewNodeAt > 0 && s.Event.Covers(LockedTable, s.Requests[first].At)
		},
		"writes that time out in the pool": func(s Service) bool {
			return settles(s) && s.Traffic.WriteKind == Update && s.Event.Kind == LockedSource
		},
		"tagged lists without Redis": func(s Service) bool { return settles(s) && s.ListPages > 0 && s.Event.Kind == RedisOutage },
		"reloads of a deleted row":   func(s Service) bool { return settles(s) && s.Event.Kind == DeletedRows },
		"reloads that fail":          func(s Service) bool { return settles(s) && s.Event.Kind == BrokenRows },
		"a killed node with slow loads": func(s Service) bool {
			return s.Event.Kind == KilledNode && s.Source.Load > time.Second
		},
	}
	seen := make(map[string]int)
	for seed := range uint64(testedSeeds) {
		s := Generate(seed + 1)
		for name, matches := range situations {
			if matches(s) {
				seen[name]++
			}
		}
	}
	for name := range situations {
		if seen[name] < 3 {
			t.Errorf("only %d of %d seeds have %s", seen[name], testedSeeds, name)
		}
	}
}

// Only shedding makes such a service recover soon, so the comparison must have enough of them to fail without it.
func TestManySeedsReachABacklog(t *testing.T) {
	reached := 0
	for seed := range uint64(testedSeeds) {
		s := Generate(seed + 1)
		if s.Event.Kind != SlowSource || s.Source.Limit != Pool || s.Traffic.Deadline == 0 || s.missesFail() {
			continue
		}
		var work time.Duration
		for _, q := range s.idealQueries() {
			if s.Event.Covers(SlowSource, q.at) {
				work += q.takes
			}
		}
		queued := work/time.Duration(s.Source.Capacity) - s.Event.Lasts/time.Duration(s.Event.Factor)
		if queued > s.Traffic.Deadline {
			reached++
		}
	}
	if reached < testedSeeds/20 {
		t.Errorf("only %d of %d seeds end their event with a queue that outlasts the deadline", reached, testedSeeds)
	}
}

func TestHeavyTail(t *testing.T) {
	source := Source{Load: 100 * ms, Tail: 3 * time.Second, AbsentPercent: 20, FastLoad: ms}
	var found []time.Duration
	for key := range 1000 {
		takes := source.Duration([]int{key})
		if !source.IsAbsent(key) {
			found = append(found, takes)
		} else if takes != source.FastLoad {
			t.Fatalf("the absent key %d takes %v", key, takes)
		}
	}
	if len(found) < 750 || len(found) > 850 {
		t.Fatalf("%d keys exist, want about 800", len(found))
	}
	slices.Sort(found)
	fastest, median, slowest := found[0], found[len(found)/2], found[len(found)-1]
	if fastest < source.Load || median > 4*source.Load || slowest != source.Tail {
		t.Errorf("loads take from %v to %v, with a median of %v", fastest, slowest, median)
	}
}

func TestDurationOfABatch(t *testing.T) {
	source := Source{Load: time.Second, PerRow: 10 * ms}
	if got, want := source.Duration([]int{1, 2, 3}), 1020*ms; got != want {
		t.Errorf("three rows take %v, want %v", got, want)
	}
}
