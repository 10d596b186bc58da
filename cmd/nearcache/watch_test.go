package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/values/keycodec"
	"github.com/go-nearcache/nearcache/tracking"
)

func TestWatch(t *testing.T) {
	s, names := start(t, redistest.Config{})
	ctx, interrupt := context.WithCancel(bounded(t))
	defer interrupt()
	arguments := []string{"watch", "redis://" + s.Addr(), "-prefix", "user:"}
	command := begin(t, ctx, wide, arguments...)
	command.await("tracking ")
	s.Do(t, "SET", "user:42", "Ada")
	s.Do(t, "SET", "visits:42", "1")
	s.Do(t, "SET", "user:7", "Grace")
	s.Do(t, "DEL", "user:42")
	s.Do(t, "FLUSHALL")
	command.await("all keys are invalidated")
	interrupt()
	code, out := command.end()
	if code != exitInterrupted {
		t.Errorf("exit code %d", code)
	}
	shows(t, "watch", out, names, arguments...)
	says(t, out, "3 changes in")
}

func TestWatchForPrograms(t *testing.T) {
	s, _ := start(t, redistest.Config{})
	ctx, interrupt := context.WithCancel(bounded(t))
	defer interrupt()
	command := begin(t, ctx, nil, "watch", "redis://"+s.Addr(), "-json")
	command.await(`"live"`)
	key := "user:\x1b[2J \"42\" \xff"
	s.Do(t, "SET", key, "Ada")
	command.await(`"change"`)
	interrupt()
	_, out := command.end()
	var events []string
	for line := range strings.Lines(out) {
		var got struct {
			Event   string
			Key     keycodec.Text
			Changes int
		}
		check(t, json.Unmarshal([]byte(line), &got))
		events = append(events, got.Event)
		if got.Event == changed && string(got.Key) != key || got.Event == "end" && got.Changes != 1 {
			t.Errorf("%s", line)
		}
	}
	if got := strings.Join(events, " "); got != "live change end" {
		t.Errorf("the events are %s", got)
	}
}

// Ctrl-C may arrive after "live" but before tracking.Open has returned. The connection then ends with that cancellation.
func TestInterruptIsNoLostConnection(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	var losses []string
	l := &listener{ctx: ctx, tell: func(c change) { losses = append(losses, c.Error) }}
	l.Lost(io.EOF)
	interrupt()
	l.Lost(context.Cause(ctx))
	if got := strings.Join(losses, ", "); got != "EOF" {
		t.Errorf("the reported losses are %q, want only EOF", got)
	}
}

// Of five changes in a second, two are shown and all are counted.
func TestWatchLeavesOutWhatNobodyCouldRead(t *testing.T) {
	var out bytes.Buffer
	w := &watching{call: &call{out: newScreen(&out, func(string) string { return "" })}, rate: 2, changes: make(chan change, 5), began: time.Now()}
	for _, key := range []keycodec.Text{"a", "b", "c", "c", "c"} {
		w.hear(change{At: time.Now(), Event: changed, Key: key})
	}
	for len(w.changes) > 0 {
		w.show(<-w.changes)
	}
	w.endSecond()
	w.hear(change{At: time.Now(), Event: changed, Key: "next second"})
	w.show(<-w.changes)
	w.endSecond()
	w.summarize()
	says(t, out.String(), "  a\n", "  b\n", "and 3 changes more", "  next second\n", "6 changes in", "3 not shown")
	says(t, strings.Join(strings.Fields(out.String()), " "), "changed most often times c 3 ")
	if strings.Contains(out.String(), "  c\n") {
		t.Errorf("more than two are shown:\n%s", &out)
	}
}

func TestWatchNamesNoKeyThatChangedOnceAmongMany(t *testing.T) {
	var out bytes.Buffer
	w := &watching{call: &call{out: newScreen(&out, func(string) string { return "" })}}
	for i := range 50_000 {
		w.keys.Add("once:", strconv.Itoa(i))
		if i%20 == 0 {
			w.keys.Add("often:", "1")
		}
	}
	w.summarize()
	if text := out.String(); strings.Contains(text, "once:") || !strings.Contains(text, "often:1") {
		t.Errorf("it shows:\n%s", text)
	}
}

func TestWatchShowsALossBehindAFloodOfChanges(t *testing.T) {
	var out bytes.Buffer
	w := &watching{call: &call{out: newScreen(&out, func(string) string { return "" })}, rate: 1, changes: make(chan change, waiting)}
	for range waiting {
		w.hear(change{Event: changed, Key: "k"})
	}
	w.hear(change{Event: lost, Server: "redis:6379"})
	for len(w.changes) > 0 {
		w.show(<-w.changes)
	}
	says(t, out.String(), "missing the invalidations of redis:6379")
}

func TestWatchOutlivesTheClusterNodeInItsURL(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{})
	ctx, interrupt := context.WithCancel(bounded(t))
	defer interrupt()
	primaries, err := cluster.Primaries(ctx)
	check(t, err)
	replica, err := cluster.ReplicaOf(ctx, primaries[0])
	check(t, err)
	command := begin(t, ctx, nil, "watch", "redis://"+primaries[0].Addr())
	for _, p := range primaries {
		command.await("tracking " + p.Addr())
	}
	primaries[0].Kill()
	check(t, cluster.Failover(ctx, replica, "TAKEOVER"))
	command.await("tracking " + replica.Addr())
	interrupt()
	command.end()
}

func TestWatchLinksEachPrimaryIndependently(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	ctx, interrupt := context.WithCancel(bounded(t))
	defer interrupt()
	slow, err := cluster.Owner(ctx, 0)
	check(t, err)
	quick, err := cluster.Owner(ctx, tracking.Slots-1)
	check(t, err)

	// A slow primary delays the period, and no other link.
	check(t, slow.Pause())
	command := begin(t, ctx, nil, "watch", "redis://"+quick.Addr(), "-for", "1ns")
	command.await("tracking " + quick.Addr())
	check(t, slow.Resume())
	_, out := command.end()
	says(t, out, "tracking "+slow.Addr())

	// A new primary that refuses its link is reported, and tried again.
	added, err := cluster.AddPrimary(ctx)
	check(t, err)
	added.Do(t, "ACL", "SETUSER", "default", "-client")
	command = begin(t, ctx, nil, "watch", "redis://"+quick.Addr())
	command.await("tracking " + quick.Addr())
	check(t, cluster.MigrateSlot(ctx, 0, added))
	command.await("missing the invalidations of " + added.Addr())
	added.Do(t, "ACL", "SETUSER", "default", "+client")
	command.await("tracking " + added.Addr())
	interrupt()
	command.end()
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

// A script must not take a truncated file for the answer. Without -for, only the failure ends watch.
func TestOutputThatCannotBeWritten(t *testing.T) {
	s, _ := start(t, redistest.Config{})
	for _, command := range []string{"watch", "watch -json", "prefixes -for 10ms", "doctor"} {
		var stderr strings.Builder
		code := run(bounded(t), append(strings.Fields(command), "redis://"+s.Addr()), func(string) string { return "" }, fullDisk{}, &stderr)
		if code != exitProblem || !strings.Contains(stderr.String(), syscall.ENOSPC.Error()) {
			t.Errorf("%s: exit code %d: %s", command, code, &stderr)
		}
	}
}
