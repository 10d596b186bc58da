package heapsize

import (
	"encoding/json"
	"fmt"
	"math/big"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

type address struct {
	Street, City string
	Since        time.Time
}

type person struct {
	ID      int
	Name    string
	Emails  []string
	Home    *address
	Others  []address
	Balance big.Int
	Extra   map[string]string
}

type node struct {
	Next  *node
	Value [100]byte
}

type known struct{ handle int }

func (known) HeapBytes() int64 { return 12345 }

type text struct{ bytes []byte }

func (t *text) HeapBytes() int64 { return int64(len(t.bytes)) }

// page has the method of a part that may be nil.
type page struct{ *text }

// TestAgainstTheHeap makes many values of each type, and compares what they are said to take with what the heap has grown by.
func TestAgainstTheHeap(t *testing.T) {
	// With the race detector short strings do not share the allocator's blocks as they do without.
	words := func(i, n int) string { return strings.Repeat(fmt.Sprint(i%10), n) }
	measure(t, "strings", func(i int) string { return words(i, 1+i%100) })
	measureWithin(t, 1.5, "short strings", func(i int) string { return words(i, 1+i%15) })
	measure(t, "bytes", func(i int) []byte { return make([]byte, 3+i%5000) })
	measure(t, "numbers", func(i int) *[20]int { return new([20]int) })
	measure(t, "small maps", func(i int) map[int]int { return filled[int](i % 9) })
	measure(t, "maps", func(i int) map[int]int { return filled[int](i % 200) })
	measure(t, "maps of strings", func(i int) map[string]string {
		m := map[string]string{}
		for j := range i % 60 {
			m[fmt.Sprint("key ", j)] = words(j, 20)
		}
		return m
	})
	measure(t, "maps of large elements", func(i int) map[int][200]byte { return filled[[200]byte](i % 20) })
	measure(t, "cycles", func(i int) *node {
		a, b := new(node), new(node)
		a.Next, b.Next = b, a
		return a
	})
	measure(t, "shared parts", func(i int) [3]*[500]byte {
		p := new([500]byte)
		return [3]*[500]byte{p, p, p}
	})
	for _, offset := range []string{"Z", "+05:00", "+05:30", "-03:30", "+15:00"} {
		at := `"2026-01-02T03:04:05` + offset + `"`
		measure(t, "times at "+offset, fromJSON[[]time.Time]("["+at+","+at+"]"))
	}
	measure(t, "any from JSON", fromJSON[any](`{"a":[1,2,{"b":"a text of some length"}],"c":{"d":null,"e":true,"f":1.5},"g":"%d"}`))
	measure(t, "structs from JSON", fromJSON[person](`{"ID":7,"Name":"Ada %d","Emails":["a%d@example.org","b%d@example.org"],"Home":{"Street":"A long one %d","City":"B"},
		"Others":[{"Street":"C","Since":"2026-01-02T03:04:05Z"},{"City":"Dddddddddddddddd%d"}],"Balance":123456789012345678901234567890,"Extra":{"x":"y","z":"zzzzzz%d"}}`))
}

func TestLargeMaps(t *testing.T) {
	for _, n := range []int{900, 3000, 20_000} {
		before := heap()
		m := filled[int](n)
		compare(t, fmt.Sprint(n, " entries"), heap()-before, sizeOf(&m), 1.35)
		runtime.KeepAlive(m)
	}
}

func filled[E any](n int) map[int]E {
	m := map[int]E{}
	var e E
	for i := range n {
		m[i] = e
	}
	return m
}

// fromJSON puts each value's number in place of %d. Go 1.27 lets values share equal strings, but each value must pay
// for its strings, because it may outlive the others.
func fromJSON[V any](form string) func(int) V {
	return func(i int) (value V) {
		if err := json.Unmarshal([]byte(strings.ReplaceAll(form, "%d", fmt.Sprint(i))), &value); err != nil {
			panic(err)
		}
		return value
	}
}

func measure[V any](t *testing.T, what string, of func(int) V) {
	t.Helper()
	measureWithin(t, 1.08, what, of)
}

func measureWithin[V any](t *testing.T, within float64, what string, of func(int) V) {
	t.Helper()
	const n = 5000
	sizer := New(reflect.TypeFor[V]())
	values := make([]V, n)
	before := heap()
	for i := range values {
		values[i] = of(i)
	}
	grown := heap() - before
	var said int64
	for i := range values {
		said += sizer.Of(erased.Of(&values[i]))
	}
	compare(t, what, grown, said, within)
	runtime.KeepAlive(values)
}

func compare(t *testing.T, what string, grown, said int64, within float64) {
	t.Helper()
	ratio := float64(grown) / float64(said)
	t.Logf("%s: %d bytes, said to be %d: %.2f", what, grown, said, ratio)
	if ratio > within || ratio < 1/within {
		t.Errorf("%s: %d bytes, said to be %d", what, grown, said)
	}
}

func heap() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// What is not the value's own, or cannot be known, does not count; what knows itself is asked.
func TestWhatIsNotLookedInto(t *testing.T) {
	type logger struct {
		_      sync.Mutex
		buffer []byte
	}
	type value struct {
		Log  *logger
		Time time.Time
		Do   func()
		any  any
	}
	v := value{Log: &logger{buffer: make([]byte, 1<<20)}, Time: time.Now(), Do: func() {}, any: known{1}}
	if size := sizeOf(&v); size > 200 {
		t.Errorf("%d bytes", size)
	}
	k := []known{{1}, {2}}
	if size := sizeOf(&k); size != 2*12345+16 {
		t.Errorf("%d bytes", size)
	}
	self := []any{nil}
	self[0] = self
	if size := sizeOf(&self); size > 100 {
		t.Errorf("a slice that holds itself: %d bytes", size)
	}
	if size := sizeOf(&page{}); size != 0 {
		t.Errorf("a part that is nil: %d bytes", size)
	}
	n := 1
	if size := sizeOf(&n); size != 0 {
		t.Errorf("a number: %d", size)
	}
}

func TestSharedTimeZones(t *testing.T) {
	for _, zone := range []*time.Location{time.UTC, time.Local, time.FixedZone("IST", 19800), time.FixedZone("", 3600)} {
		if size := sizeOf(&struct{ at time.Time }{time.Now().In(zone)}); size != 0 {
			t.Errorf("the zone %q counts %d bytes", zone, size)
		}
	}
	at := time.Now().In(time.FixedZone("", 19800))
	if one, both := sizeOf(&at), sizeOf(&struct{ a, b time.Time }{at, at}); one == 0 || both != one {
		t.Errorf("an unnamed zone counts %d bytes for one time, and %d for two", one, both)
	}
}

// The plan of child is built while that of parent is incomplete, before parent turns out to have a lock.
func TestRecursiveTypeWithALock(t *testing.T) {
	v := family{Child: &child{Parent: parent{Child: new(child)}}}
	if size, want := sizeOf(&v), int64(16); size != want {
		t.Errorf("%d bytes, want %d", size, want)
	}
}

type (
	family struct {
		Parent *parent
		Child  *child
	}
	parent struct {
		_     sync.Mutex
		Child *child
	}
	child struct{ Parent parent }
)

func BenchmarkStruct(b *testing.B) {
	p := fromJSON[person](`{"ID":7,"Name":"Ada %d","Emails":["a@example.org","b@example.org"],"Home":{"Street":"A long one","City":"B"},"Extra":{"x":"y"}}`)(1)
	sizer := New(reflect.TypeFor[person]())
	b.ReportAllocs()
	for b.Loop() {
		sizer.Of(erased.Of(&p))
	}
}

func BenchmarkAny(b *testing.B) {
	m := map[string]any{}
	for i := range 50 {
		m[fmt.Sprint("f", i)] = map[string]any{"n": float64(i)}
	}
	sizer := New(reflect.TypeFor[map[string]any]())
	b.ReportAllocs()
	for b.Loop() {
		sizer.Of(erased.Of(&m))
	}
}

func sizeOf[V any](value *V) int64 { return New(reflect.TypeFor[V]()).Of(erased.Of(value)) }
