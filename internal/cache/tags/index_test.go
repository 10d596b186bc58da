package tags

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/cache/write"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// locate returns the location of the item "k" for a reader with a loader.
func locate(t *testing.T, x *Index, flags readpolicy.Flags) string {
	t.Helper()
	location, err := x.Locate(t.Context(), "k", Reader{Options: readpolicy.Options{Flags: flags}, Loads: true})
	must(t, err)
	return location
}

// deleting stands for Index.Delete among the changes of a test.
const deleting Change = -1

// writeItem changes the item "k", and returns its key in Redis if the write got that far.
func writeItem(t *testing.T, f *fake, x *Index, change Change) (full string, _ error) {
	t.Helper()
	do := func(locations []string) write.Result {
		full = x.Items.Full(locations[0])
		f.set(full, "v")
		return write.Result{}
	}
	var result write.Result
	if change == deleting {
		result = x.Delete(t.Context(), []string{"k"}, do)
	} else {
		result = x.Write(t.Context(), change, []string{"k"}, []time.Duration{time.Hour},
			func(locations []string, _ []int) write.Result { return do(locations) })
	}
	must(t, result.Rejection)
	return full, result.Failures[0]
}

func TestAnItemMovesOnlyWhenOneOfItsTagsIsInvalidated(t *testing.T) {
	for _, tags := range [][]string{{"a", "b"}, {"a", "a"}, {all}, {"a", "x&y=z"}} { // equal generations would cancel out
		var f fake
		x := f.index(tags...)
		seen := []string{locate(t, x, 0)}
		f.invalidate(x, "unrelated")
		if got := locate(t, x, 0); got != seen[0] || KeyOf(got) != "k" {
			t.Errorf("tags %q: the item moved from %q to %q", tags, seen[0], got)
		}
		for _, tag := range tags {
			f.invalidate(x, tag)
			seen = append(seen, locate(t, x, 0))
		}
		f.invalidate(x, Everything)
		if seen = append(seen, locate(t, x, 0)); len(distinct(seen)) != len(tags)+2 {
			t.Errorf("tags %q: an invalidation did not move the item", tags)
		}
	}
}

func TestInvalidTagsAreRejected(t *testing.T) {
	for _, tags := range [][]string{{"a", ""}, slices.Repeat([]string{"a"}, maxTags+1)} {
		if _, err := new(fake).index(tags...).Locate(t.Context(), "k", Reader{Loads: true}); !errors.Is(err, errs.ErrInvalidKey) {
			t.Errorf("tags %q: got %v, want ErrInvalidKey", tags, err)
		}
	}
}

func TestDecodeAcceptsOnlyAWholeGeneration(t *testing.T) {
	g := NewGeneration()
	data, _ := g.Encode()
	if got, err := Decode(data); got != g || err != nil {
		t.Errorf("got %x, %v; want %x", got, err, g)
	}
	for _, text := range []string{"", string(data[2:]), string(data) + "00", strings.Repeat("z", len(data))} {
		if _, err := Decode([]byte(text)); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestNoStoreCreatesNoGeneration(t *testing.T) {
	var f fake
	if locate(t, f.index("a"), readpolicy.NoStore); len(f.keys) != 0 {
		t.Errorf("Redis holds %q", f.keys)
	}
}

func TestTheLoserOfACreationUsesTheWinnersGeneration(t *testing.T) {
	f := fake{rival: true}
	x := f.index("a")
	first := locate(t, x, 0)
	clear(f.unseen)
	if second := locate(t, x, 0); second != first {
		t.Errorf("the item moved from %q to %q", first, second)
	}
}

func TestReadersShareASubstituteLocationDuringAnOutage(t *testing.T) {
	f := fake{down: errs.ErrUnavailable}
	x := f.index("a")
	if _, err := x.Locate(t.Context(), "k", Reader{}); !errors.Is(err, errs.ErrUnavailable) {
		t.Errorf("without a loader: got %v, want ErrUnavailable", err)
	}
	if shared := locate(t, x, 0); x.Findable(shared) || locate(t, x, 0) != shared || locate(t, x, readpolicy.Bounded) != shared {
		t.Error("all readers must share one location that Redis never holds")
	}
	for name, end := range map[string]func(){
		"an invalidation": func() { f.invalidate(x, Everything) },
		"a deletion":      func() { _, _ = writeItem(t, &f, x, deleting) },
	} {
		locate(t, x, 0)
		f.evicted = nil
		end()
		if location := locate(t, x, 0); !slices.Contains(f.evicted, location) {
			t.Errorf("the copy outlasts %s", name)
		}
	}
}

func TestTheRecordsOfAnOutageExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := fake{down: errs.ErrUnavailable}
		x := f.index("a")
		for i := range 1000 {
			x.OutdateOtherCopy(x.prepareSubstitute(strconv.Itoa(i)))
			time.Sleep(x.MaxStaleness / 10)
		}
		if n := len(x.outage.records); n < 10 || n > 25 {
			t.Errorf("%d records at ten items per MaxStaleness", n)
		}
		f.down = nil
		time.Sleep(2 * x.MaxStaleness)
		locate(t, x, 0)
		if x.InOutage() || x.outage.records != nil {
			t.Errorf("%d records outlast the outage", len(x.outage.records))
		}
	})
}

func TestAWriteDeletesTheItemOfAnotherRelease(t *testing.T) {
	for change, deletes := range map[Change]bool{Set: true, Update: true, deleting: true, Touch: false} {
		var f fake
		old, current := f.index("a", "x&y=z w"), f.index("b")
		loaded := locate(t, old, 0)
		must(t, old.Register(t.Context(), []string{loaded}, []time.Duration{time.Hour}))
		f.set(old.Items.Full(loaded), "v")
		own, err := writeItem(t, &f, current, change)
		must(t, err)
		if deleted := f.keys[old.Items.Full(loaded)] == ""; deleted != deletes || f.keys[own] == "" {
			t.Errorf("change %d: Redis holds %q; want the other release's item deleted: %v", change, f.keys, deletes)
		}
	}
}

func TestAWriteThatCannotLocateItsItemBecomesADeletion(t *testing.T) {
	for _, c := range []struct {
		change         Change
		loads, pending bool
	}{{Set, true, true}, {Set, false, false}, {deleting, false, true}, {Touch, true, false}} {
		var f fake
		x := f.index("a")
		x.LoaderInfo = usesGetFunc(c.loads)
		stored, err := writeItem(t, &f, x, Set)
		must(t, err)
		f.down = errs.ErrUnavailable
		written, err := writeItem(t, &f, x, c.change)
		if written != "" || !errors.Is(err, f.down) || errors.Is(err, errs.ErrPending) != c.pending || len(f.pending) > 0 != c.pending {
			t.Errorf("%+v: wrote %q, returned %v and queued %d deletions", c, written, err, len(f.pending))
		}
		f.down = nil
		for _, find := range f.pending {
			if found, err := find(t.Context()); found != stored || err != nil {
				t.Errorf("%+v: the deletion finds %q, %v; want %q", c, found, err, stored)
			}
		}
	}
}

func TestNoReadFindsAnItemWhoseDeletionIsPending(t *testing.T) {
	reads := map[string]func(x *Index, r Reader) (string, error){
		"Locate": func(x *Index, r Reader) (string, error) { return x.Locate(t.Context(), "k", r) },
		"LocateMany": func(x *Index, r Reader) (string, error) {
			locations, failures, _ := x.LocateMany(t.Context(), []string{"k"}, r)
			return locations[0], failures[0]
		},
	}
	for name, read := range reads {
		for _, flags := range []readpolicy.Flags{0, readpolicy.BypassRedis} {
			var f fake
			x := f.index("a")
			_, err := writeItem(t, &f, x, Set)
			must(t, err)
			f.down = errs.ErrUnavailable
			if _, err := writeItem(t, &f, x, deleting); !errors.Is(err, errs.ErrPending) {
				t.Fatalf("got %v, want ErrPending", err)
			}
			// Redis is back. L1 gets the generations, and then misses the push of a new one.
			f.down, f.held = nil, maps.Clone(f.keys)
			f.invalidate(x, Everything)

			location, err := read(x, Reader{Options: readpolicy.Options{Flags: flags}, Loads: true})
			must(t, err)
			if f.keys[x.Items.Full(location)] != "" {
				t.Errorf("%s with flags %b finds the deleted item", name, flags)
			}
		}
	}
}
