package memory_test

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

// A side is one server, with a connection for commands and a link that tracks the prefix "p:".
type side struct {
	name           string
	commands, link rueidis.DedicatedClient
	pushed         chan string // "everything" for a flush
	setFull        func(bool)

	limitTrackedKeys func(int)
}

func connect(t *testing.T, name string, option rueidis.ClientOption) *side {
	t.Helper()
	option.DisableCache, option.ForceSingleClient = true, true
	client, err := rueidis.NewClient(option)
	testutil.Check(t, err)
	t.Cleanup(client.Close)
	s := &side{name: name, pushed: make(chan string, 1000)}
	for _, c := range []*rueidis.DedicatedClient{&s.commands, &s.link} {
		dedicated, release := client.Dedicate()
		t.Cleanup(release)
		*c = dedicated
	}
	s.link.SetOnInvalidations(func(keys []rueidis.RedisMessage) {
		if keys == nil {
			s.pushed <- "everything"
		}
		for _, key := range keys {
			text, _ := key.ToString()
			s.pushed <- text
		}
	})
	_, err = s.do(t, s.link, "CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "p:")
	testutil.Check(t, err)
	return s
}

// do returns the reply or the error reply. Any other error ends the test.
func (s *side) do(t *testing.T, on rueidis.DedicatedClient, args ...string) (any, error) {
	reply, err := on.Do(t.Context(), on.B().Arbitrary(args...).Build()).ToAny()
	if rueidis.IsRedisNil(err) {
		return nil, nil
	}
	if _, refused := rueidis.IsRedisErr(err); err != nil && !refused {
		t.Fatalf("%s: %q: %v", s.name, args, err)
	}
	return reply, err
}

var changeCounter = regexp.MustCompile(`rdb_changes_since_last_save:\d+`)

// effects returns the keys that were pushed since the last call, and the number of changes that INFO reports. Two round trips are a fence.
func (s *side) effects(t *testing.T) (keys []string, changes string) {
	_, _ = s.do(t, s.link, "PING")
	info, _ := s.do(t, s.link, "INFO", "persistence")
	for len(s.pushed) > 0 {
		keys = append(keys, <-s.pushed)
	}
	slices.Sort(keys)
	return slices.Compact(keys), changeCounter.FindString(info.(string))
}

// A pair is the in-memory server and a real one, which get the same commands.
type pair struct {
	memory, original *side
	changes          [2]string
}

func newPair(t *testing.T) *pair {
	server := memory.New()
	t.Cleanup(server.Close)
	redis := redistest.Start(t, redistest.Config{})
	p := &pair{memory: connect(t, "memory", server.NewRoute().Option()), original: connect(t, "real", redis.ClientOption())}
	p.memory.setFull = server.SetFull
	p.original.setFull = func(full bool) {
		redis.Do(t, "CONFIG", "SET", "maxmemory", map[bool]string{false: "0", true: "1"}[full])
	}
	p.memory.limitTrackedKeys = server.LimitTrackedKeys
	p.original.limitTrackedKeys = func(n int) { redis.Do(t, "CONFIG", "SET", "tracking-table-max-keys", fmt.Sprint(n)) }
	_, p.changes[0] = p.memory.effects(t)
	_, p.changes[1] = p.original.effects(t)
	return p
}

func (p *pair) setFull(full bool) {
	p.memory.setFull(full)
	p.original.setFull(full)
}

// do ends the test unless both servers reply alike, push the same keys, and agree on whether the data changed. It returns the real reply.
func (p *pair) do(t *testing.T, command ...string) (any, error) {
	t.Helper()
	got, gotErr := p.memory.do(t, p.memory.commands, command...)
	want, wantErr := p.original.do(t, p.original.commands, command...)
	if command[0] == "SCAN" {
		for _, reply := range []any{got, want} {
			slices.SortFunc(reply.([]any)[1].([]any), func(a, b any) int { return strings.Compare(a.(string), b.(string)) })
		}
	}
	wantText, _, _ := strings.Cut(fmt.Sprint(wantErr), " script: ") // Redis appends the failing line of a script
	if !sameReply(command[0], got, want) || fmt.Sprint(gotErr) != wantText {
		t.Fatalf("%q: %#v, %v; a real server says %#v, %v", command, got, gotErr, want, wantErr)
	}
	gotKeys, gotChanges := p.memory.effects(t)
	wantKeys, wantChanges := p.original.effects(t)
	if !slices.Equal(gotKeys, wantKeys) {
		t.Fatalf("%q pushes %q; a real server %q", command, gotKeys, wantKeys)
	}
	if got, want := gotChanges != p.changes[0], wantChanges != p.changes[1]; got != want && command[0] != "FLUSHALL" { // which may reset the counter
		t.Fatalf("%q counts as a change: %v; on a real server: %v", command, got, want)
	}
	p.changes = [2]string{gotChanges, wantChanges}
	return want, wantErr
}

// sameReply allows a minute between the commands to the two servers, for TTLs alone.
func sameReply(command string, a, b any) bool {
	minute, isTTL := map[string]int64{"TTL": 60, "PTTL": 60_000}[command]
	x, _ := a.(int64)
	y, _ := b.(int64)
	return isTTL && x > 0 && y > 0 && max(x-y, y-x) < minute || reflect.DeepEqual(a, b)
}
