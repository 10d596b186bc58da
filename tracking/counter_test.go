package tracking

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// data is what a fake server says of its data.
type data struct {
	mu      sync.Mutex
	changes int
	process string
	saves   bool   // all the time
	refuses bool   // INFO
	extra   string // further lines of INFO
	debug   string // the lines of its section "debug"
	early   bool   // a push comes before the link is live
}

func (d *data) change(what func(*data)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	what(d)
}

func (d *data) answer(c *fakeConnection, command []string) (string, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.early && len(command) > 1 && command[1] == "TRACKINGINFO":
		c.send(pushOf("k:early"))
	case command[0] == "INFO" && d.refuses:
		return "-NOPERM this user has no permissions to run the 'info' command\r\n", true
	case command[0] == "INFO":
		now := time.Now()
		saved := now.Unix()
		if !d.saves {
			saved = 1
		}
		text := fmt.Sprintf("# Server\r\nrun_id:%s\r\nserver_time_usec:%d\r\nrdb_changes_since_last_save:%d\r\nrdb_saves:0\r\nrdb_last_save_time:%d\r\nexpired_keys:0\r\nevicted_keys:0\r\nmaster_replid:a\r\n",
			d.process, now.UnixMicro(), d.changes, saved)
		text += d.extra
		if slices.Contains(command, "debug") {
			text += d.debug
		}
		return "$" + strconv.Itoa(len(text)) + "\r\n" + text + "\r\n", true
	}
	return "", false
}

// A link resumes if it can be told that nothing was missed, and never otherwise.
func TestResumed(t *testing.T) {
	for _, test := range []struct {
		name      string
		first     func(*data)           // before there is a link
		meanwhile func(*data, *Tracker) // before the link is lost
		resumes   bool
	}{
		{name: "nothing was written", resumes: true},
		{name: "a write that the link does not announce", meanwhile: func(d *data, _ *Tracker) { d.change(func(d *data) { d.changes++ }) }},
		{name: "a write that the link has only counted", meanwhile: func(d *data, _ *Tracker) {
			d.change(func(d *data) { d.changes++ })
			time.Sleep(100 * millisecond) // a heartbeat, and no second one: the push may come between the two
		}},
		{name: "a counted write with one later reply", meanwhile: func(d *data, _ *Tracker) {
			d.change(func(d *data) { d.changes++ })
			time.Sleep(200 * millisecond)
		}},
		{name: "a counted write with two later replies", resumes: true, meanwhile: func(d *data, _ *Tracker) {
			d.change(func(d *data) { d.changes++ })
			time.Sleep(300 * millisecond)
		}},
		{name: "an expired field on Redis", meanwhile: func(d *data, _ *Tracker) {
			d.change(func(d *data) { d.extra = "expired_subkeys:1\r\n" })
		}},
		{name: "an expired field on Valkey", meanwhile: func(d *data, _ *Tracker) {
			d.change(func(d *data) { d.extra = "expired_fields:1\r\n" })
		}},
		{name: "pushes wait for the disk", first: func(d *data) { d.debug = "reply_blocking_enabled:1\r\n" }},
		{name: "pushes do not wait", resumes: true, first: func(d *data) { d.debug = "reply_blocking_enabled:0\r\n" }},
		{name: "a push before the link is live", meanwhile: func(d *data, _ *Tracker) { d.change(func(d *data) { d.early = true }) }},
		{name: "another process", meanwhile: func(d *data, _ *Tracker) { d.change(func(d *data) { d.process = "b" }) }},
		{name: "other prefixes", meanwhile: func(_ *data, tracker *Tracker) { _ = tracker.Follow([]string{"o:"}) }},
		{name: "no right to INFO", first: func(d *data) { d.refuses = true }},
		{name: "a save in the second of the mark", first: func(d *data) { d.saves = true }},
	} {
		t.Run(test.name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				d := &data{process: "a"}
				if test.first != nil {
					test.first(d)
				}
				f, r := newFakeServer(t), newRecorder(t)
				f.answer = d.answer
				o := timed(f, r)
				o.Resumed = func(asOf time.Time) { r.record(call{method: "resumed", asOf: asOf}) }
				tracker := open(t, o)
				time.Sleep(3*time.Second + 50*millisecond)
				first := f.last() // Follow may replace it at once
				if test.meanwhile != nil {
					test.meanwhile(d, tracker)
				}
				_ = first.Close()
				time.Sleep(time.Second)
				want := map[string]int{"live": 2}
				if test.resumes {
					want = map[string]int{"live": 1, "resumed": 1}
				}
				if r.count("live") != want["live"] || r.count("resumed") != want["resumed"] {
					t.Errorf("%d times live and %d resumed, want %v", r.count("live"), r.count("resumed"), want)
				}
			})
		})
	}
}

// A server that is written to is asked for its mark once a second, and without the right to INFO once.
func TestMarksCostLittle(t *testing.T) {
	for name, test := range map[string]struct {
		refuses bool
		most    int
	}{"busy": {false, 11}, "refused": {true, 1}} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				d := &data{process: "a", refuses: test.refuses}
				f, r := newFakeServer(t), newRecorder(t)
				f.answer = func(c *fakeConnection, command []string) (string, bool) {
					d.change(func(d *data) { d.changes++ })
					return d.answer(c, command)
				}
				o := timed(f, r)
				o.Resumed = func(time.Time) {}
				open(t, o)
				time.Sleep(10 * time.Second)
				if asked := len(f.last().commands("INFO")); asked > test.most {
					t.Errorf("%d questions in ten seconds", asked)
				}
			})
		})
	}
}

// Fact: every change of the data changes the mark, and no read does.
func TestFact07InfoCountsChanges(t *testing.T) {
	s := redistest.Start(t, redistest.Config{})
	if !s.Version().AtLeast(7, 0) { // then nothing is resumed
		if err := s.Command(t.Context(), "INFO", "server", "stats").Error(); err == nil {
			t.Errorf("INFO with two sections gave %v, want a refusal", err)
		}
		return
	}
	ask := func() changeCounter {
		message := s.Do(t, "INFO", "server", "persistence", "stats", "replication")
		text, err := message.ToString()
		check(t, err)
		return parseCounter(text)
	}
	known := func() (m changeCounter) {
		t.Helper()
		for deadline := time.Now().Add(patience); m == ""; m = ask() {
			if time.Now().After(deadline) {
				t.Fatal("the server says too little")
			}
			time.Sleep(millisecond)
		}
		return m
	}
	for _, command := range []string{
		"SET k v", "SET k v", "APPEND k w", "EXPIRE k 100", "PERSIST k", "RENAME k l", "HSET h f v", "HDEL h f", "INCR n", "DEL n", "SETEX e 100 v", "GETDEL e",
		"EVAL return(redis.call('SET','k','v')) 0", "MSET a 1 b 2", "COPY a c", "SAVE", "SET k v", "FLUSHALL", "SET k v", "FLUSHDB", "SET k v", "FLUSHALL ASYNC",
	} {
		before := known()
		s.Do(t, strings.Fields(command)...)
		if after := ask(); after == before {
			t.Errorf("%s leaves the mark as it was: %s", command, after)
		}
	}

	before := changeCounter("")
	for left := int64(0); left <= 0; { // else the key has ended before the mark was taken
		s.Do(t, "SET", "k", "v", "PX", "100")
		before = known()
		message := s.Do(t, "PTTL", "k")
		left, _ = message.AsInt64()
	}
	for exists := int64(1); exists != 0; {
		message := s.Do(t, "EXISTS", "k")
		exists, _ = message.AsInt64()
	}
	if ask() == before {
		t.Error("the end of a key's life leaves the mark as it was")
	}

	s.Do(t, "HSET", "h", "stays", "v", "expires", "v")
	s.Do(t, "DEBUG", "SET-ACTIVE-EXPIRE", "0")
	err := s.Command(t.Context(), "HPEXPIRE", "h", "50", "FIELDS", "1", "expires").Error()
	if reply.Classify(err) != reply.UnknownCommand { // from Redis 7.4 and Valkey 9.0
		check(t, err)
		before = known()
		s.Do(t, "DEBUG", "SET-ACTIVE-EXPIRE", "1")
		testutil.Eventually(t, "an expired field changes the counter", func() bool { return known() != before })
	}

	before = known()
	for _, command := range []string{"GET k", "TTL k", "DEL k", "SCAN 0", "TOUCH k", "CLIENT LIST", "ROLE"} {
		s.Do(t, strings.Fields(command)...)
	}
	if ask() != before {
		t.Error("reads change the mark")
	}
}
