package pending

// An inFlightKey is a key with running deletions.
type inFlightKey struct {
	deletions int
	done      chan struct{} // closed when the last one ends
}

// BeginDelete records that deletions of keys are running until end is called. Writes of those keys wait for them,
// because a late deletion would remove the new value: see l2.Store.AwaitDeletes.
func (q *Queue) BeginDelete(keys []string) (end func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, key := range keys {
		if q.inFlight[key] == nil {
			q.inFlight[key] = &inFlightKey{done: make(chan struct{})}
			q.size.Add(1)
		}
		q.inFlight[key].deletions++
	}
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		for _, key := range keys {
			f := q.inFlight[key]
			if f.deletions--; f.deletions == 0 {
				close(f.done)
				delete(q.inFlight, key)
				q.size.Add(-1)
			}
		}
	}
}

// FirstInFlight returns the done channel of the first of the keys that has a deletion in flight, or nil.
func (q *Queue) FirstInFlight(keys []string) <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, key := range keys {
		if f := q.inFlight[key]; f != nil {
			return f.done
		}
	}
	return nil
}
