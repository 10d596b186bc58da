//go:build unix

package microbench_test

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// A benchRow is a benchOrder whose three times have the type T.
type benchRow[T any] struct {
	Customer                string
	Created, Updated, Since T
	Lines                   []benchItem
}

// A benchColumn is a nullable time with its own JSON methods, as pgtype.Timestamptz is.
type benchColumn struct {
	Time  time.Time
	Valid bool
}

func (c benchColumn) MarshalJSON() ([]byte, error) {
	return json.Marshal(c.Time.Format(time.RFC3339Nano))
}

func (c *benchColumn) UnmarshalJSON(data []byte) error {
	c.Valid = true
	return c.Time.UnmarshalJSON(data)
}

// A benchTimestamp is written without its offset, as pgtype.Timestamp is.
type benchTimestamp time.Time

func (t benchTimestamp) MarshalJSON() ([]byte, error) {
	return json.Marshal(time.Time(t).Format(time.DateTime))
}

func (t *benchTimestamp) UnmarshalJSON(data []byte) error {
	parsed, err := time.Parse(`"`+time.DateTime+`"`, string(data))
	*t = benchTimestamp(parsed)
	return err
}

// BenchmarkTimes measures what stamps and the checks of times add to a Set and a load of 750 bytes. It reports the CPU
// time of this process as a multiple of a baseline that has neither: the same row in UTC with an explicit codec, and
// for Set without a loader. Both take turns, so that a busy machine slows them alike.
func BenchmarkTimes(b *testing.B) {
	now := time.Date(2024, 5, 1, 12, 0, 0, 0, time.FixedZone("CST", 8*3600))
	unset := time.Time{}.In(time.FixedZone("LMT", 8*3600+5*60+43))
	plain := func(t time.Time) time.Time { return t }
	measureTimes(b, "UTC", now.UTC(), now.UTC(), plain)
	measureTimes(b, "1980", now, now.AddDate(-44, 0, 0), plain)
	measureTimes(b, "unset", now, unset, plain)
	measureTimes(b, "nullable", now, now, func(t time.Time) benchColumn { return benchColumn{t, true} })
	measureTimes(b, "zoneless", now.UTC(), now.UTC(), func(t time.Time) benchTimestamp { return benchTimestamp(t) })
}

func measureTimes[T any](b *testing.B, name string, recent, since time.Time, column func(time.Time) T) {
	lines := slices.Repeat([]benchItem{{"green tea from Ceylon", 350}}, 15)
	row := benchRow[T]{"Ada Lovelace", column(recent), column(recent), column(since), lines}
	inUTC := benchRow[T]{"Ada Lovelace", column(recent.UTC()), column(recent.UTC()), column(since.UTC()), lines}
	for _, call := range []string{"Set", "load"} {
		b.Run(call+"/"+name, func(b *testing.B) {
			client, loads := benchClient(b), call == "load"
			measured := benchCall(b, client, "measured", nearcache.Codec[benchRow[T]]{}, row, loads, true)
			baseline := benchCall(b, client, "baseline", nearcache.JSON[benchRow[T]](), inUTC, loads, loads)
			var spent, base time.Duration
			for b.Loop() {
				spent += cpuTimeOf(b, measured)
				base += cpuTimeOf(b, baseline)
			}
			b.ReportMetric(float64(spent)/float64(base), "×baseline")
		})
	}
}

// benchCall returns a function that loads or sets a row.
func benchCall[V any](
	b *testing.B, client *nearcache.Client, name string, codec nearcache.Codec[V], row V, loads, hasLoader bool,
) func() error {
	config := nearcache.Config[V]{Name: name, Prefix: "bench:" + name + ":", TTL: nearcache.DefaultTTL, Codec: codec}
	if hasLoader {
		config.Load = func(context.Context, string) (V, error) { return row, nil }
	}
	rows, err := nearcache.New(client, config)
	testutil.Check(b, err)
	ctx := b.Context()
	if !loads {
		return func() error { return rows.Set(ctx, "1", row) }
	}
	return func() error {
		invalidated := rows.Invalidate(ctx, "1")
		_, err := rows.Get(ctx, "1", nearcache.BypassL1)
		return errors.Join(invalidated, err)
	}
}

// cpuTimeOf returns the CPU time of the whole process during 50 calls.
func cpuTimeOf(b *testing.B, call func() error) time.Duration {
	used := func() time.Duration {
		var usage syscall.Rusage
		testutil.Check(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	before := used()
	for range 50 {
		testutil.Check(b, call())
	}
	return used() - before
}
