package valuecodec

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func defaultCodecOf[V any](log *bytes.Buffer) *Codec {
	c := &Codec{Type: reflect.TypeFor[V](), JSON: PlainJSON, Default: true}
	c.Logger = slog.New(slog.NewTextHandler(log, nil))
	c.Marshal, c.Unmarshal = JSON(c.Type)
	return c
}

func TestSampleOfFetches(t *testing.T) {
	const fetches, longestGap = 1 << 20, 233
	var a absence
	var sampled []int
	for n := range fetches {
		if a.due() {
			sampled = append(sampled, n)
		}
	}
	if sampled[alwaysCompared-1] != alwaysCompared-1 {
		t.Errorf("the sample begins with %v", sampled[:alwaysCompared])
	}
	sampled = sampled[alwaysCompared-1:]
	if most := fetches/fetchesPerCheck + 4; len(sampled) > most {
		t.Errorf("%d fetches are sampled, want at most %d", len(sampled), most)
	}
	for i, n := range sampled[1:] {
		if n-sampled[i] > longestGap {
			t.Fatalf("no fetch from %d to %d is sampled", sampled[i], n)
		}
	}
	for _, cycle := range []int{2, 10, 100, fetchesPerCheck, longestGap} {
		for key := range cycle {
			if !slices.ContainsFunc(sampled, func(n int) bool { return n%cycle == key }) {
				t.Errorf("key %d in a cycle of %d is never sampled", key, cycle)
			}
		}
	}
}

func TestWarningEndsTheSample(t *testing.T) {
	var log bytes.Buffer
	c := defaultCodecOf[pair](&log)
	for range 1000 {
		c.WarnOfAbsentField([]byte(`{"A":1}`))
	}
	if lines, fetched := strings.Count(log.String(), "\n"), c.absence.fetched.Load(); lines != 1 || fetched != 1 {
		t.Errorf("%d lines after %d counted fetches, want 1 and 1", lines, fetched)
	}
}

func TestOnlyTheDecodedVersionIsChecked(t *testing.T) {
	const whole, partial = `{"A":1,"B":2}`, `{"A":1}`
	for name, test := range map[string]struct {
		plain, version, other string
		warns                 bool
	}{
		"another version lacks it": {whole, "v2", partial, false},
		"the plain value lacks it": {partial, "v2", whole, true},
		"beside another type":      {`{"A":"text"}`, besidePlain(reflect.TypeFor[pair]()), whole, false},
	} {
		var log bytes.Buffer
		stored := withVersion([]byte(test.plain), []byte(test.other), test.version)
		defaultCodecOf[pair](&log).WarnOfAbsentField(stored)
		if warned := log.Len() > 0; warned != test.warns {
			t.Errorf("%s: the log is %q", name, &log)
		}
	}
}

// wipesInput overwrites the JSON that it decodes.
type wipesInput struct{}

func (*wipesInput) UnmarshalJSON(data []byte) error {
	copy(data, `[[[[`)
	return nil
}

func TestOverwrittenJSONDoesNotPanic(t *testing.T) {
	var log bytes.Buffer
	c := defaultCodecOf[struct{ Secret wipesInput }](&log)
	stored := []byte(`{"Secret":"ab"}`)
	if _, err := c.Decode(stored); err != nil {
		t.Fatal(err)
	}
	c.WarnOfAbsentField(stored)
	if log.Len() > 0 {
		t.Error(&log)
	}
}

// BenchmarkAbsentField compares the decoding of a fetched value with one search of it, and with the average cost of
// the sample.
func BenchmarkAbsentField(b *testing.B) {
	type order struct {
		ID    int      `json:"id"`
		Name  string   `json:"name"`
		Price float64  `json:"price"`
		Tags  []string `json:"tags"`
	}
	for name, length := range map[string]int{"one": 1, "thousand": 1000} {
		stored, err := json.Marshal(slices.Repeat([]order{{42, "green tea", 3.5, []string{"hot", "drink"}}}, length))
		if err != nil {
			b.Fatal(err)
		}
		c := defaultCodecOf[[]order](new(bytes.Buffer))
		measure := func(step string, run func()) {
			b.Run(name+"/"+step, func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					run()
				}
			})
		}
		measure("decode", func() { _, _ = c.Decode(stored) })
		measure("search", func() { c.absentField(stored) })
		measure("sample", func() { c.WarnOfAbsentField(stored) })
	}
}
