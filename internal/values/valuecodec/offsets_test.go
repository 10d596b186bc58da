package valuecodec

import (
	"database/sql"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// These are the offsets that zones had before they got a standard time.
var (
	oldShanghai = time.FixedZone("LMT", 8*3600+5*60+43)
	oldNewYork  = time.FixedZone("LMT", -(4*3600 + 56*60 + 2))
	oldLondon   = time.FixedZone("LMT", -25)
)

// afterWrite returns what a reader gets of a value that was written.
func afterWrite[V any](t *testing.T, value V) V {
	t.Helper()
	c, _ := defaultCodec[V]()
	stored, err := c.EncodeWritten("k", erased.Of(&value))
	if err != nil {
		t.Fatal(err)
	}
	returned, err := c.Decode(stored)
	if err != nil {
		t.Fatal(err)
	}
	return erased.As[V](returned)
}

// A nullTime is a nullable column that writes milliseconds.
type nullTime struct {
	Time  time.Time
	Valid bool
}

func (n nullTime) MarshalJSON() ([]byte, error) {
	if !n.Valid {
		return []byte("null"), nil
	}
	return json.Marshal(n.Time.Format("2006-01-02T15:04:05.000Z07:00"))
}

func (n *nullTime) UnmarshalJSON(data []byte) error {
	n.Valid = string(data) != "null"
	return json.Unmarshal(data, &n.Time)
}

type maybe[T any] struct {
	present bool
	value   T
}

func (m maybe[T]) MarshalJSON() ([]byte, error) { return json.Marshal(m.value) }

func (m *maybe[T]) UnmarshalJSON(data []byte) error {
	m.present = true
	return json.Unmarshal(data, &m.value)
}

// A thread has a method, and hides a cycle with it.
type thread struct {
	At      time.Time
	Parent  *thread
	Replies []*thread
}

func (t *thread) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]any{"At": t.At, "Replies": t.Replies})
}

func (t *thread) UnmarshalJSON(data []byte) error {
	type plain thread
	err := json.Unmarshal(data, (*plain)(t))
	for _, reply := range t.Replies {
		reply.Parent = t
	}
	return err
}

func TestOldTimeKeepsItsInstantAndDate(t *testing.T) {
	t.Parallel()
	for _, zone := range []*time.Location{oldShanghai, oldNewYork, oldLondon, time.UTC} {
		for _, at := range []time.Time{
			time.Time{}.In(zone), time.Date(1870, 5, 1, 0, 0, 0, 0, zone), time.Date(2024, 5, 1, 9, 0, 0, 5e6, zone),
		} {
			root := &thread{At: time.Now()}
			root.Replies = []*thread{{At: at, Parent: root}}
			var asKey, inAny time.Time
			for key := range afterWrite(t, map[time.Time]int{at: 1}) {
				asKey = key
			}
			_ = inAny.UnmarshalText([]byte(afterWrite(t, map[string]any{"at": at})["at"].(string)))
			for place, got := range map[string]time.Time{
				"alone":          afterWrite(t, at),
				"in a list":      *afterWrite(t, []*time.Time{&at, nil, new(time.Now()), &at})[3],
				"in a map":       afterWrite(t, map[int]sql.NullTime{1: {Time: at, Valid: true}})[1].Time,
				"embedded":       afterWrite(t, struct{ time.Time }{at}).Time,
				"nullable":       afterWrite(t, nullTime{at, true}).Time,
				"private":        afterWrite(t, map[int]maybe[time.Time]{1: {true, at}})[1].value,
				"behind methods": afterWrite(t, root).Replies[0].At,
				"as a key":       asKey,
				"in an any":      inAny,
			} {
				if !got.Equal(at) || !at.IsZero() && got.Format(time.DateOnly) != at.Format(time.DateOnly) {
					t.Errorf("%s, %v comes back as %v", place, at, got)
				}
			}
		}
	}
}

func TestCorrectionChangesNoOtherText(t *testing.T) {
	t.Parallel()
	type record struct {
		At, Other time.Time
		Text      string
		Raw       json.RawMessage
	}
	at := time.Date(1870, 5, 1, 0, 0, 0, 0, oldShanghai)
	text := at.Format(time.RFC3339)
	sameText := time.Date(1870, 5, 1, 0, 0, 0, 0, time.FixedZone("", 8*3600+5*60))
	for _, given := range []record{
		{At: at, Text: text, Raw: []byte("1")},
		{At: at, Text: `said "` + text + `"`, Raw: []byte("1")},
		{At: at, Raw: []byte(`["` + text + `"]`)},
		{At: at, Other: sameText, Raw: []byte("1")},
		{At: time.Date(9999, 12, 31, 23, 59, 59, 0, oldShanghai), Text: strings.Repeat("T", 30), Raw: []byte("1")},
	} {
		got := afterWrite(t, given)
		if got.Text != given.Text || string(got.Raw) != string(given.Raw) || !got.Other.Equal(given.Other) {
			t.Errorf("%v comes back as %v", given, got)
		}
	}
}
