//go:build full

package goredis_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/metric/noop"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

// A site is one server, or the primaries of a cluster.
type site struct {
	servers []*redistest.Server
	admin   redis.UniversalClient
}

func newSite(t *testing.T, servers ...*redistest.Server) site {
	s := site{servers: servers}
	s.admin = redis.NewUniversalClient(&redis.UniversalOptions{Addrs: s.addresses(), ReadTimeout: slow})
	t.Cleanup(func() { check(t, s.admin.Close()) })
	return s
}

func (s site) addresses() []string { return lists.Map(s.servers, (*redistest.Server).Addr) }

// commands returns how many commands the servers have executed, with those of scripts and without rueidis's PINGs.
func (s site) commands(t *testing.T) (total int64) {
	for _, server := range s.servers {
		reply := server.Do(t, "INFO", "commandstats")
		stats, err := reply.ToString()
		check(t, err)
		for line := range strings.Lines(stats) {
			name, rest, isCommand := strings.Cut(line, ":calls=")
			if isCommand && name != "cmdstat_ping" {
				var calls int64
				_, err := fmt.Sscanf(rest, "%d", &calls)
				check(t, err)
				total += calls
			}
		}
	}
	return total
}

type programCost struct {
	roundTrips, commands int64 // each key of an MGET counts as a command
	copied               bool  // L1 has copied a hash, perhaps in the warm-up
}

// measure runs a program on a new client, and returns its cost after the warm-up. A plain client needs none.
func (s site) measure(t *testing.T, p program, dropIn bool) programCost {
	const warmUp, measurement = 1, 2
	open := s.openGoRedis
	if p.rueidis {
		open = s.openRueidis
	}
	m := new(meter)
	c := open(context.WithValue(t.Context(), callerKey{}, true), t, m, dropIn)
	defer c.close()
	if dropIn {
		p.run(c, warmUp)
	}
	sent := func() int64 { return s.commands(t) + m.furtherKeys.Load() }
	commands, roundTrips := sent(), m.roundTrips.Load()
	p.run(c, measurement)
	if lone := m.loneDeletes.Load(); lone > 0 {
		t.Errorf("%d pipelines of GET and DEL have reached Redis without their GET", lone)
	}
	cost := programCost{m.roundTrips.Load() - roundTrips, sent() - commands, m.scanned.Load()}
	if dropIn {
		p.runWithTimeouts(t, c, m, s.admin)
	}
	return cost
}

// A meter counts the round trips that a program waits for. Those are all on its data connections, and two for each fence
// that runs with the program's context. No read waits for the copy of a hash, so only its commands count.
type meter struct {
	stall       atomic.Pointer[stall]
	roundTrips  atomic.Int64
	furtherKeys atomic.Int64 // of MGETs, beyond the first
	scanned     atomic.Bool
	loneDeletes atomic.Int64 // writes to a connection that have a DEL but no GET; programs send no such pipeline
}

// callerKey marks the program's context.
type callerKey struct{}

func (m *meter) dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return &meteredConn{Conn: conn, meter: m}, nil
}

type meteredConn struct {
	net.Conn
	meter           *meter
	tracks, waiting atomic.Bool
	timedOut        atomic.Bool
}

func (c *meteredConn) Write(data []byte) (int, error) {
	if bytes.Contains(data, []byte("\r\nBCAST\r\n")) {
		c.tracks.Store(true)
	}
	if hasCommand(data, "DEL") && !hasCommand(data, "GET") {
		c.meter.loneDeletes.Add(1)
	}
	if bytes.Contains(data, []byte("\r\nHSCAN\r\n")) {
		c.meter.scanned.Store(true)
	}
	c.meter.furtherKeys.Add(furtherKeys(data))
	if onlyCopies(data) {
		return c.Conn.Write(data)
	}
	isPing := string(data) == "*1\r\n$4\r\nPING\r\n"
	waited := c.waiting.Swap(true)
	if !waited && !isPing && !c.tracks.Load() {
		c.meter.roundTrips.Add(1)
	}
	return c.Conn.Write(data)
}

var mgetHeader = regexp.MustCompile(`\*(\d+)\r\n\$4\r\n(?i:MGET)\r\n`)

// furtherKeys returns how many keys the MGETs in data have beyond their first.
func furtherKeys(data []byte) (keys int64) {
	for _, match := range mgetHeader.FindAllSubmatch(data, -1) {
		parts, _ := strconv.ParseInt(string(match[1]), 10, 64)
		keys += parts - 2
	}
	return keys
}

func TestMeterCountsOnlyTheKeysOfMGets(t *testing.T) {
	var data []byte
	for _, command := range [][]string{{"MGET", "a", "b", "c"}, {"mget", "a", "b"}, {"HMGET", "a", "b"}, {"GET", "a"}} {
		data = resp.AppendCommand(data, command...)
	}
	if got := furtherKeys(data); got != 3 {
		t.Errorf("%d further keys, want 3", got)
	}
}

// commandName matches the beginning of a command. No key, field or value of a program contains such text.
var commandName = regexp.MustCompile(`\*\d+\r\n\$\d+\r\n([A-Za-z_]+)\r\n`)

// onlyCopies reports whether data has commands, and all are among those that copy a hash. A fill sends some of them too,
// but together with the program's read.
func onlyCopies(data []byte) bool {
	names := commandName.FindAllSubmatch(data, -1)
	isOther := func(match [][]byte) bool {
		return !slices.Contains([]string{"MEMORY", "HLEN", "PTTL", "HSCAN", "HPTTL"}, string(match[1]))
	}
	return len(names) > 0 && !slices.ContainsFunc(names, isOther)
}

func TestMeterSkipsOnlyCopies(t *testing.T) {
	for commands, want := range map[string]bool{
		"MEMORY HLEN PTTL": true, "HSCAN": true, "HPTTL": true, "PTTL HPTTL HGET": false, "HSCAN GET": false, "": false,
	} {
		var data []byte
		for name := range strings.FieldsSeq(commands) {
			data = resp.AppendCommand(data, name, "test:k")
		}
		if got := onlyCopies(data); got != want {
			t.Errorf("%q: %t", commands, got)
		}
	}
}

// hasCommand reports whether data has a command on one of the program's values, in upper or lower case.
func hasCommand(data []byte, name string) bool {
	has := func(name string) bool { return bytes.Contains(data, []byte("\r\n"+name+"\r\n")) }
	return bytes.Contains(data, []byte("}value:")) && (has(name) || has(strings.ToLower(name)))
}

func (c *meteredConn) Read(buffer []byte) (int, error) {
	if c.timedOut.Load() {
		return 0, os.ErrDeadlineExceeded
	}
	n, err := c.Conn.Read(buffer)
	c.waiting.Store(false)
	if s := c.meter.stall.Load(); s != nil && bytes.Contains(buffer[:n], []byte(lateValue)) {
		s.cancel()
		if s.socket {
			c.timedOut.Store(true)
			return 0, os.ErrDeadlineExceeded
		}
		<-s.over
	}
	return n, err
}

// A fenceProvider stands in for the histogram of fences, which gets the context of each.
type fenceProvider struct {
	noop.MeterProvider
	meter *meter
}

func (p fenceProvider) Meter(string, ...metric.MeterOption) metric.Meter {
	return fenceMeter{meter: p.meter}
}

type fenceMeter struct {
	noop.Meter
	meter *meter
}

func (m fenceMeter) Float64Histogram(name string, _ ...metric.Float64HistogramOption) (metric.Float64Histogram, error) {
	if strings.Contains(name, "fence") {
		return fenceHistogram{meter: m.meter}, nil
	}
	return noop.Float64Histogram{}, nil
}

type fenceHistogram struct {
	noop.Float64Histogram
	meter *meter
}

func (fenceHistogram) Enabled(context.Context) bool { return true }

func (h fenceHistogram) Record(ctx context.Context, _ float64, _ ...metric.RecordOption) {
	if ctx.Value(callerKey{}) != nil {
		h.meter.roundTrips.Add(2)
	}
}
