package service

import "time"

type query struct{ at, takes time.Duration }

// idealQueries returns the queries of a cache that loads each missing key once in the fleet, in order of time.
func (s Service) idealQueries() []query {
	expires := make([]time.Duration, s.Keys)
	for key := range expires {
		if s.IsStored(key) {
			expires[key] = s.TTL
		}
	}
	var queries []query
	for _, r := range s.Requests {
		var missing []int
		for _, key := range r.Keys {
			switch {
			case r.Kind == Set:
				expires[key] = r.At + s.TTL
			case r.Kind == Delete:
				expires[key] = 0
			case expires[key] <= r.At:
				missing = append(missing, key)
			}
		}
		if len(missing) == 0 {
			continue
		}
		q := query{at: r.At, takes: s.Source.Duration(missing)}
		queries = append(queries, q)
		for _, key := range missing {
			expires[key] = q.at + q.takes + s.TTL
		}
	}
	return queries
}

// peak returns the largest number of queries that count at one time.
func peak(queries []query, countsFor func(query) time.Duration) int {
	most := 0
	for i, latest := range queries {
		counting := 0
		for _, q := range queries[:i+1] {
			if q.at+countsFor(q) > latest.at {
				counting++
			}
		}
		most = max(most, counting)
	}
	return most
}
