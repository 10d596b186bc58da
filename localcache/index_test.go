package localcache

import "testing"

// An index of many keys finds each of them and no other, and wastes little.
func TestIndex(t *testing.T) {
	ix := newIndex(64 << 20)
	entries := make([]*header, 40_000)
	for i := range entries {
		k := randomKey()
		entries[i] = &header{hi: k.hi, lo: k.lo}
		if instead := ix.add(entries[i]); instead != nil {
			t.Fatal("no room")
		}
	}
	for i, e := range entries {
		if i%2 == 0 {
			ix.remove(e)
		}
	}
	for i, e := range entries {
		if found := ix.find(e.key()); (found == e) != (i%2 == 1) {
			t.Fatalf("entry %d: %p, want %p", i, found, e)
		}
	}
	for i, e := range entries {
		if i%2 == 0 {
			ix.add(e)
		}
	}
	n := 0
	for _, p := range ix.snapshot() {
		for range p.all {
			n++
		}
	}
	if n != len(entries) {
		t.Errorf("%d entries in the pages", n)
	}
	if each := ix.bytes() / int64(len(entries)); each > 24 {
		t.Errorf("%d bytes for an entry", each)
	}
	t.Logf("%d bytes for an entry, %d pages, %.2f full",
		ix.bytes()/int64(len(entries)), len(ix.pages), float64(n)/float64(len(ix.pages)*pageBuckets*bucketEntries))
}

// An entry can be in two buckets. Most are in the one where reads look first, also after their pages were split.
func TestReadsLookInTheRightBucketFirst(t *testing.T) {
	ix := newIndex(64 << 20)
	entries := make([]*header, 20_000)
	for i := range entries {
		k := randomKey()
		entries[i] = &header{hi: k.hi, lo: k.lo}
		if instead := ix.add(entries[i]); instead != nil {
			t.Fatal("no room")
		}
	}
	first := 0
	for _, e := range entries {
		if ix.first(e.key()).slotOf(e) < bucketEntries {
			first++
		}
	}
	if share := float64(first) / float64(len(entries)); share < 0.9 {
		t.Errorf("%.3f of the entries are where reads look first", share)
	}
}

// An index that cannot grow returns an entry to evict.
func TestIndexThatIsFull(t *testing.T) {
	ix := newIndex(directoryShare)
	for range 10_000 {
		k := randomKey()
		e := &header{hi: k.hi, lo: k.lo}
		for instead := ix.add(e); instead != nil; instead = ix.add(e) {
			ix.remove(instead)
		}
		if ix.find(k) != e {
			t.Fatal("not found")
		}
	}
	if len(ix.pages) != 1 {
		t.Errorf("%d pages", len(ix.pages))
	}
}
