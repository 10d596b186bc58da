package localcache

import (
	"math/bits"
	"slices"
	"sync/atomic"
	"unsafe"
)

// An index finds entries by their keys. Reads take no lock. Changes are made under [Cache.mu].
//
// It is an extendible hash table: a directory in which several slots may point to one page. A full page is split in
// two, so the index grows by a few KiB at a time and is never copied whole. A reader that holds a page from before a
// split sees the state at the start of its read.
type index struct {
	directory []atomic.Pointer[page]
	pages     []*page

	// deepest has one low bit set for each split of the most often split page. Higher hash bits select only duplicate
	// pointers in the directory. Reads mask those bits off, so in a nearly empty cache they touch only a few CPU cache
	// lines of the directory.
	deepest atomic.Uint64
}

// A page fills 4 KiB, including the allocator's eight bytes. Its buckets are aligned to CPU cache lines.
type page struct {
	number  uint32 // the page's position in index.pages
	depth   uint8  // how many low bits of Key.lo all entries of the page share
	_       [51]byte
	buckets [pageBuckets]bucket
}

const (
	pageBuckets   = 63
	bucketEntries = 7
	pageBytes     = 4 << 10

	// directoryShare is the bytes of MaxBytes for which the index's directory gets one slot. It is about what the
	// entries of one full page cost, if they are as small as possible.
	directoryShare = 16 << 10
)

// A bucket fills one CPU cache line. tags has one byte of hash for each entry, so a lookup skips other keys without
// loading them. The byte of a free slot is 0.
type bucket struct {
	tags    atomic.Uint64
	entries [bucketEntries]atomic.Pointer[header]
}

func newIndex(maxBytes int64) index {
	directory, only := make([]atomic.Pointer[page], powerOfTwoUpTo(maxBytes/directoryShare)), new(page)
	for i := range directory {
		directory[i].Store(only)
	}
	return index{directory: directory, pages: []*page{only}}
}

// bytes is the memory of the index.
func (ix *index) bytes() int64 {
	return int64(len(ix.pages))*pageBytes + int64(len(ix.directory))*int64(unsafe.Sizeof(ix.directory[0]))
}

// buckets returns the two buckets of a page that an entry of k may be in.
func (k Key) buckets() [2]int {
	h := k.lo * goldenRatio
	return [2]int{int(h >> 32 * pageBuckets >> 32), int(h & (1<<32 - 1) * pageBuckets >> 32)}
}

func (k Key) tag() uint64 { return k.hi>>32&0xff | 1 }

const (
	lowBits  = 0x0001010101010101 // the lowest bit of each of a bucket's seven tag bytes
	highBits = 0x0080808080808080
)

// first returns the bucket in which k most likely is. During a page split the bucket may be wrong, so a caller that
// misses must call find. first and guess are short enough to be inlined into each read.
func (ix *index) first(k Key) *bucket {
	return ix.directory[k.lo&ix.deepest.Load()].Load().bucket(k.lo * goldenRatio >> 32 * pageBuckets >> 32)
}

// bucket returns &p.buckets[i] for a non-nil page. It avoids the compiler's nil check, which would load another cache
// line.
func (p *page) bucket(i uint64) *bucket {
	return (*bucket)(unsafe.Add(unsafe.Pointer(p), unsafe.Offsetof(p.buckets)+uintptr(i)*unsafe.Sizeof(p.buckets[0])))
}

// guess returns an entry with the given tag byte, if the bucket has one. The result may be nil or another key's entry,
// so the caller compares the key.
func (b *bucket) guess(tag uint64) *header {
	return b.entries[bits.TrailingZeros64(matches(b.tags.Load()^tag*lowBits)|1<<(8*bucketEntries-8))/8].Load()
}

// find returns the entry of k, or nil. It compares all tags of a bucket at once, and rejects false matches by the key.
func (ix *index) find(k Key) *header {
	p := ix.directory[k.lo&uint64(len(ix.directory)-1)].Load()
	h := k.lo * goldenRatio
	tags := k.tag() * lowBits
	b := p.bucket(h >> 32 * pageBuckets >> 32)
	for {
		for match := matches(b.tags.Load() ^ tags); match != 0; match &= match - 1 {
			if e := b.entries[bits.TrailingZeros64(match)/8].Load(); e != nil && e.lo == k.lo && e.hi == k.hi {
				return e
			}
		}
		second := p.bucket(h & (1<<32 - 1) * pageBuckets >> 32)
		if b == second {
			return nil
		}
		b = second
	}
}

// has reports whether e is the current entry of its key.
func (ix *index) has(e *header) bool { return ix.find(e.key()) == e }

// matches finds the zero bytes of tags, and sets the highest bit of each in the result. A byte above a zero byte can be
// a false match.
func matches(tags uint64) uint64 { return (tags - lowBits) &^ tags & highBits }

// slotOf returns the slot of e in the bucket, or bucketEntries if e is not there.
func (b *bucket) slotOf(e *header) int {
	for i := range b.entries {
		if b.entries[i].Load() == e {
			return i
		}
	}
	return bucketEntries
}

// free returns a free slot, or bucketEntries if the bucket is full.
func (b *bucket) free() int {
	return bits.TrailingZeros64(matches(b.tags.Load())|1<<(8*bucketEntries)) / 8
}

func (b *bucket) set(i int, e *header, tag uint64) {
	b.entries[i].Store(e)
	b.tags.Store(b.tags.Load()&^(0xff<<(8*i)) | tag<<(8*i))
}

// add inserts an entry whose key is absent. If the page is full and cannot be split, add returns a victim to remove
// first.
func (ix *index) add(e *header) (victim *header) {
	k := e.key()
	buckets := k.buckets()
	for {
		i := k.lo & uint64(len(ix.directory)-1)
		p := ix.directory[i].Load()
		if b, free := p.room(buckets); free < bucketEntries {
			p.buckets[b].set(free, e, k.tag())
			return nil
		}
		if 1<<p.depth == len(ix.directory) {
			return p.buckets[buckets[0]].entries[0].Load()
		}
		ix.split(p, i&(1<<p.depth-1))
	}
}

// room finds a free slot in one of a key's two buckets, and may move another entry for that. free is bucketEntries if
// both buckets stay full.
func (p *page) room(buckets [2]int) (b, free int) {
	for _, b := range buckets {
		if free := p.buckets[b].free(); free < bucketEntries {
			return b, free
		}
	}
	if free := p.makeRoom(buckets[0]); free < bucketEntries {
		return buckets[0], free
	}
	return buckets[1], p.makeRoom(buckets[1])
}

// makeRoom moves an entry of a full bucket to its alternate bucket, and returns the freed slot or bucketEntries. A
// concurrent read of that entry may miss.
func (p *page) makeRoom(b int) int {
	from := &p.buckets[b]
	for i := range from.entries {
		e := from.entries[i].Load()
		places := e.key().buckets()
		other := places[0] + places[1] - b
		if free := p.buckets[other].free(); free < bucketEntries {
			p.buckets[other].set(free, e, e.key().tag())
			from.set(i, nil, 0)
			return i
		}
	}
	return bucketEntries
}

// split replaces a full page by two pages. low is the low bits of Key.lo that all entries of the page share.
func (ix *index) split(p *page, low uint64) {
	halves := [2]*page{{number: p.number, depth: p.depth + 1}, {number: uint32(len(ix.pages)), depth: p.depth + 1}}
	for b := range p.buckets {
		tags := p.buckets[b].tags.Load()
		var taken [2]int
		for i := range bucketEntries {
			if tag := tags >> (8 * i) & 0xff; tag != 0 {
				e := p.buckets[b].entries[i].Load()
				half := e.lo >> p.depth & 1
				halves[half].buckets[b].set(taken[half], e, tag)
				taken[half]++
			}
		}
	}
	halves[0].sort()
	halves[1].sort()
	for i := low; i < uint64(len(ix.directory)); i += 1 << p.depth {
		ix.directory[i].Store(halves[i>>p.depth&1])
	}
	ix.deepest.Or(1 << p.depth)
	ix.pages[p.number] = halves[0]
	ix.pages = append(ix.pages, halves[1])
}

// sort moves entries to the bucket where reads look first, if that has room. No read may see the page yet.
func (p *page) sort() {
	for b := range p.buckets {
		for i := range bucketEntries {
			e := p.buckets[b].entries[i].Load()
			if e == nil {
				continue
			}
			first := &p.buckets[e.key().buckets()[0]]
			if free := first.free(); first != &p.buckets[b] && free < bucketEntries {
				first.set(free, e, e.key().tag())
				p.buckets[b].set(i, nil, 0)
			}
		}
	}
}

// replace swaps the entry of a key for a new one.
func (ix *index) replace(old, e *header) {
	b, i := ix.locate(old)
	b.entries[i].Store(e)
}

// remove deletes an entry.
func (ix *index) remove(e *header) {
	b, i := ix.locate(e)
	b.set(i, nil, 0)
}

// locate returns the bucket and slot of an entry, which must be in the index.
func (ix *index) locate(e *header) (*bucket, int) {
	k := e.key()
	p := ix.directory[k.lo&uint64(len(ix.directory)-1)].Load()
	places := k.buckets()
	b := &p.buckets[places[0]]
	i := b.slotOf(e)
	if i == bucketEntries {
		b = &p.buckets[places[1]]
		i = b.slotOf(e)
	}
	return b, i
}

// snapshot returns a copy of the list of pages. Each current entry is in exactly one of those pages, even after later
// splits.
func (ix *index) snapshot() []*page { return slices.Clone(ix.pages) }

// all yields the entries of a page.
func (p *page) all(yield func(*header) bool) {
	for b := range p.buckets {
		for i := range p.buckets[b].entries {
			if e := p.buckets[b].entries[i].Load(); e != nil && !yield(e) {
				return
			}
		}
	}
}

// pages returns a snapshot of the index's list of pages.
func (c *Cache) pages() []*page {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.index.snapshot()
}

// visit calls each for the entries of a page under mu, so fills and invalidations wait for one page only. It returns
// false if the cache is closed.
func (c *Cache) visit(p *page, each func(*header)) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	split := c.index.pages[p.number] != p // A page that was split is an outdated copy, which may list removed entries.
	for e := range p.all {
		if !split || c.index.has(e) {
			each(e)
		}
	}
	return !c.closed()
}
