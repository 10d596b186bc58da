package dropin

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

func entryOf(parts []string, at int) *entry {
	return &entry{first: CachedReply{command: commandOf(parts, at), deadline: localcache.Never}}
}

func answers(e *entry, parts []string, at int) bool { return e.find(parts, at, 0) != nil }

func TestCommandForms(t *testing.T) {
	commands := [][]string{
		{"GET", "k"},
		{"GETRANGE", "k", "1", "23"},
		{"GETRANGE", "k", "12", "3"},
		{"GETRANGE", "k", "123", ""},
		{"HGET", "k", "f"},
		{"HGET", "k", ""},
		{"HMGET", "k", "f", "g"},
		{"HMGET", "k", "f\x00\x01\x00\x00\x00g"},
		{"HGETALL", "k"},
		{"HGET", "k", "ALL"},
		{"EVAL_RO", "return 1", "1", "k"},
		{"EVAL_RO", "return 1", "1", "k", "a"},
	}
	for i, a := range commands {
		e := entryOf(a, KeyAt(a))
		for j, b := range commands {
			if answers(e, b, KeyAt(b)) != (i == j) {
				t.Errorf("%q answers %q: %v", a, b, i != j)
			}
		}
		other := slices.Clone(a)
		other[KeyAt(a)] = "another key" // which is not a part of the form
		if !answers(e, other, KeyAt(other)) {
			t.Errorf("%q does not answer %q", a, other)
		}
	}
}

func FuzzCommandForms(f *testing.F) {
	f.Add("GET", "a", "b", "c", "d")
	f.Fuzz(func(t *testing.T, name, a, b, c, d string) {
		if len(name) == 0 {
			return
		}
		one, two := []string{name, "k", a, b}, []string{name, "k", c, d}
		if e := entryOf(one, 1); !answers(e, one, 1) || answers(e, two, 1) != slices.Equal(one, two) || answers(e, two[:3], 1) || answers(e, one[:2], 1) {
			t.Errorf("%q, %q", one, two)
		}
	})
}

func TestRepliesOfAKeyAreLimitedByBytes(t *testing.T) {
	local, err := localcache.New(localcache.Options{MaxBytes: 8 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	view, shard, now := localcache.NewView[*entry](local, ""), local.NewShard(), localcache.Now()
	shard.Renew(now)
	const limit, size = 1 << 20, 100
	k, field := view.Key("k"), func(i int) []string { return []string{"HGET", "k", fmt.Sprint(i)} }
	var held *entry
	count := 0
	for ; ; count++ {
		token := view.Token(k, shard)
		e, reply := reserve(view, k, token, commandOf(field(count), 1), size, now.Add(time.Hour+time.Duration(count)), limit)
		if e == nil {
			break
		}
		if held = e; !publish(view, k, token, e, reply) {
			t.Fatalf("reply %d is refused", count)
		}
	}
	if bytes, _, _ := held.extent(); count < limit/(4*size) || bytes > limit+4*size {
		t.Errorf("%d replies take %d bytes", count, bytes)
	}
	for i := range count {
		end := now.Add(time.Hour + time.Duration(i))
		if held.find(field(i), 1, end-1) == nil || held.find(field(i), 1, end) != nil {
			t.Fatalf("reply %d does not last exactly until its own deadline", i)
		}
	}
	if held.find(field(count), 1, now) != nil {
		t.Error("the refused reply is there")
	}
}

func TestEqualValues(t *testing.T) {
	values := func() []any {
		return []any{"a", Absent{}, map[string]string{"a": "1"}, map[string]string{"a": "2"}, map[string]struct{}{"a": {}}, map[string]struct{}{}, []string{"a"}, []string{}, []any{"a"}}
	}
	for i, a := range values() {
		for j, b := range values() {
			if equalValues(a, b) != (i == j) {
				t.Errorf("%#v equals %#v: %t", a, b, i != j)
			}
		}
	}
	held, hash := &CachedReply{value: values()[2]}, &Reply{Value: values()[2]}
	if n := testing.AllocsPerRun(10, func() { held.equal(hash, nil) }); n > 0 {
		t.Errorf("comparing a hash makes %v allocations", n)
	}
}
