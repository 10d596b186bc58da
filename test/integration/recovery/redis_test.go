//go:build full

package recovery_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
	"github.com/go-nearcache/nearcache/tracking"
)

const (
	roundTrip = time.Millisecond
	firstPort = 7000 // names the shards; no socket is opened

	// The time that Redis's thread spends.
	perWord       = time.Microsecond
	perScannedKey = 500 * time.Nanosecond
)

// A redis is one in-memory server, or a cluster of them whose slots never move.
type redis struct {
	t      *testing.T
	shards []*shard

	// Set these fields before the traffic starts.
	nodes     int // the tracking clients that INFO reports
	otherKeys int // the keys of other programs on all shards; they exist only as work for SCAN
}

// A shard is an in-memory server with one thread.
type shard struct {
	*redis
	index  int
	server *memory.Server
	route  *memory.Route

	mu     sync.Mutex
	freeAt time.Time     // when the thread will have done all its work
	worked time.Duration // in total

	lastScan       time.Time // when the last SCAN arrived
	finishedScans  atomic.Int64
	longestScanGap time.Duration // between two steps of a scan; it means something only while a single mirror scans
}

func startRedis(t *testing.T, shards int) *redis {
	r := &redis{t: t}
	for i := range shards {
		server := memory.New()
		t.Cleanup(server.Close)
		s := &shard{redis: r, index: i, server: server, route: server.NewRoute()}
		s.route.SetLatency(roundTrip / 2)
		r.shards = append(r.shards, s)
	}
	return r
}

// option connects a client whose replies wait for a CPU, which may be nil.
func (r *redis) option(cpu *core) rueidis.ClientOption {
	return rueidis.ClientOption{
		InitAddress: lists.Map(r.shards, (*shard).address), DisableCache: true,
		PipelineMultiplex: -1, ReadBufferEachConn: 16 << 10, WriteBufferEachConn: 16 << 10, RingScaleEachConn: 8,
		DialCtxFn: func(_ context.Context, address string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
			i := slices.IndexFunc(r.shards, func(s *shard) bool { return s.address() == address })
			return r.shards[i].dial(cpu)
		},
	}
}

// client returns the client of another program. With firstShard, it sends every command to the first shard.
func (r *redis) client(firstShard bool) rueidis.Client {
	option := r.option(nil)
	option.ForceSingleClient = firstShard
	client, err := rueidis.NewClient(option)
	Check(r.t, err)
	r.t.Cleanup(func() {
		r.hurry()
		client.Close()
	})
	return client
}

// hurry ends the network's latency, which could stop the virtual clock inside rueidis's Close.
func (r *redis) hurry() {
	for _, s := range r.shards {
		s.server.SetInstant(true)
	}
}

// totalWork returns the time that all shards have spent on commands.
func (r *redis) totalWork() (total time.Duration) {
	for _, s := range r.shards {
		s.mu.Lock()
		total += s.worked
		s.mu.Unlock()
	}
	return total
}

func (s *shard) address() string { return "127.0.0.1:" + strconv.Itoa(firstPort+s.index) }

// occupy queues for the thread, and returns when the thread has spent the given time.
func (s *shard) occupy(spent time.Duration) {
	s.mu.Lock()
	wait := max(time.Until(s.freeAt), 0) + spent
	s.freeAt = time.Now().Add(wait)
	s.mu.Unlock()
	sleep(s.t, wait)
}

// work is occupy for commands, whose time counts as load.
func (s *shard) work(spent time.Duration) {
	s.mu.Lock()
	s.worked += spent
	s.mu.Unlock()
	s.occupy(spent)
}

func (s *shard) hang(duration time.Duration) {
	s.occupy(duration)
	s.writeElsewhere()
}

func (s *shard) cut() {
	s.route.Cut(memory.All)
	s.writeElsewhere()
}

// writeElsewhere is another program's write. After it, a node that reconnects cannot keep what it holds.
func (s *shard) writeElsewhere() {
	_, err := s.server.Do("SET", "other", "1")
	Check(s.t, err)
}

// interpret returns the time that a command takes. It also returns the reply in RESP if the in-memory server cannot
// give it.
func (s *shard) interpret(command []string) (reply string, takes time.Duration) {
	takes = time.Duration(len(command)) * perWord
	name := strings.ToUpper(strings.Join(command[:min(len(command), 2)], " "))
	clustered := len(s.shards) > 1
	switch {
	case command[0] == "SCAN":
		reply, scanned := s.scan(command)
		return reply, takes + time.Duration(scanned)*perScannedKey
	case name == "INFO CLIENTS":
		reply = bulk(fmt.Sprintf("tracking_clients:%d\r\n", s.nodes))
	case clustered && name == "CLUSTER MYID":
		reply = bulk(s.id())
	case clustered && name == "CLUSTER SLOTS":
		reply = fmt.Sprintf("*%d\r\n%s", len(s.shards), strings.Join(lists.Map(s.shards, (*shard).slotRange), ""))
	case clustered && name == "CLUSTER NODES":
		reply = bulk(strings.Join(lists.Map(s.shards, s.describe), ""))
	}
	return reply, takes
}

func bulk(text string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(text), text) }

// scan answers "SCAN cursor MATCH pattern COUNT n". The cursor counts the keys of other programs. The real keys come
// with the last step.
func (s *shard) scan(command []string) (reply string, scanned int) {
	cursor, _ := strconv.Atoi(command[1])
	count, _ := strconv.Atoi(command[5])
	s.noteScan(cursor)
	if left := s.otherKeys/len(s.shards) - cursor; left <= count {
		s.finishedScans.Add(1)
		keys := s.keys(command[3])
		return "*2\r\n" + bulk("0") + string(resp.AppendCommand(nil, keys...)), left + len(keys)
	}
	return "*2\r\n" + bulk(strconv.Itoa(cursor+count)) + "*0\r\n", count
}

func (s *shard) noteScan(cursor int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if cursor > 0 {
		s.longestScanGap = max(s.longestScanGap, time.Since(s.lastScan))
	}
	s.lastScan = time.Now()
}

// takeScanGap returns longestScanGap, and resets it.
func (s *shard) takeScanGap() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	gap := s.longestScanGap
	s.longestScanGap = 0
	return gap
}

func (s *shard) keys(pattern string) (keys []string) {
	for cursor := "0"; ; {
		reply, err := s.server.Do("SCAN", cursor, "MATCH", pattern)
		if err != nil {
			s.t.Error(err)
			return nil
		}
		page := reply.([]any)
		for _, key := range page[1].([]any) {
			keys = append(keys, key.(string))
		}
		if cursor = page[0].(string); cursor == "0" {
			return keys
		}
	}
}

func (s *shard) id() string { return fmt.Sprintf("%040d", s.index+1) }

func (s *shard) slots() (first, last int) {
	return s.index * tracking.Slots / len(s.shards), (s.index+1)*tracking.Slots/len(s.shards) - 1
}

// slotRange returns the shard's element of CLUSTER SLOTS.
func (s *shard) slotRange() string {
	first, last := s.slots()
	return fmt.Sprintf("*3\r\n:%d\r\n:%d\r\n*3\r\n%s:%d\r\n%s", first, last, bulk("127.0.0.1"), firstPort+s.index, bulk(s.id()))
}

// describe returns the line about a shard in the CLUSTER NODES of s.
func (s *shard) describe(other *shard) string {
	flags := "master"
	if other == s {
		flags = "myself,master"
	}
	first, last := other.slots()
	return fmt.Sprintf("%s %s@0 %s - 0 0 %d connected %d-%d\n", other.id(), other.address(), flags, other.index+1, first, last)
}
