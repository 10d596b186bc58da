package keycodec

import (
	"math"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"
)

// Redis holds items under the spellings in this file, and nodes of several releases share them. The release 7aef03e5
// has produced each one. Never change them.

// wantSpellingEverywhere is wantSpelling, and also checks the key between others in a batch.
func wantSpellingEverywhere[K comparable](t *testing.T, key K, want string) {
	t.Helper()
	wantSpelling(t, key, want)
	var zero K
	ofZero, _ := Format(zero)
	got, err := FormatAll([]K{key, zero, key})
	if !slices.Equal(got, []string{want, ofZero, want}) || err != nil {
		t.Errorf("a batch of %T is encoded as %q, %v; want %q around %q", key, got, err, want, ofZero)
	}
}

// A level is a number with its own spelling.
type level int

func (l level) MarshalText() ([]byte, error) { return []byte(strings.Repeat("%", int(l))), nil }

func (l *level) UnmarshalText(text []byte) error {
	*l = level(len(text))
	return nil
}

// A region is a string with its own spelling.
type region string

func (r region) MarshalText() ([]byte, error) { return []byte("region:" + r), nil }

func (r *region) UnmarshalText(text []byte) error {
	*r = region(strings.TrimPrefix(string(text), "region:"))
	return nil
}

func TestScalarsKeepTheirSpelling(t *testing.T) {
	t.Parallel()
	type (
		name   string
		number int32
		serial uint64
	)
	wantSpellingEverywhere(t, 0, "0")
	wantSpellingEverywhere(t, -42, "-42")
	wantSpellingEverywhere(t, int8(math.MinInt8), "-128")
	wantSpellingEverywhere(t, int64(math.MinInt64), "-9223372036854775808")
	wantSpellingEverywhere(t, uint16(math.MaxUint16), "65535")
	wantSpellingEverywhere(t, number(-7), "-7")
	wantSpellingEverywhere(t, serial(math.MaxUint64), "18446744073709551615")
	wantSpellingEverywhere(t, time.Second, "1000000000") // String is ignored
	wantSpellingEverywhere(t, true, "true")
	wantSpellingEverywhere(t, "", "")
	wantSpellingEverywhere(t, "a:b%c", "a:b%c")
	wantSpellingEverywhere(t, name("é:%\x00\xff"), "é:%\x00\xff")
	wantSpellingEverywhere(t, [2]byte{':', 0xff}, "3aff")
	wantSpellingEverywhere(t, someUUID, "ab010203-0405-0607-0809-0a0b0c0d0e0f")
}

func TestMarshalTextKeepsItsSpelling(t *testing.T) {
	t.Parallel()
	wantSpellingEverywhere(t, level(2), "%%")
	wantSpellingEverywhere(t, region("eu"), "region:eu")
	wantSpellingEverywhere(t, Flag(true), "on")
	wantSpellingEverywhere(t, netip.MustParseAddr("2001:db8::1"), "2001:db8::1")
	wantSpellingEverywhere(t, time.Date(2024, 2, 29, 1, 2, 3, 400, time.UTC), "2024-02-29T01:02:03.0000004Z")
}

func TestStructsKeepTheirSpelling(t *testing.T) {
	t.Parallel()
	type (
		order struct {
			Tenant string
			Number int64
		}
		pair  struct{ First, Second string }
		mixed struct {
			Small  uint8
			On     bool
			Sum    [2]byte
			ID     UUID
			Level  level
			Region region
			At     time.Time
		}
	)
	wantSpellingEverywhere(t, order{"acme", 42}, "acme:42")
	wantSpellingEverywhere(t, order{"", -1}, ":-1")
	wantSpellingEverywhere(t, pair{}, ":")
	wantSpellingEverywhere(t, pair{"a:", "b"}, "a%3A:b")
	wantSpellingEverywhere(t, pair{"a", ":b"}, "a:%3Ab")
	wantSpellingEverywhere(t, pair{"%3A", "100%"}, "%253A:100%25")
	wantSpellingEverywhere(t, pair{"a b/c?é", "\x00\xff"}, "a b/c?é:\x00\xff")
	wantSpellingEverywhere(t, struct{ Only string }{"a:b"}, "a%3Ab")
	wantSpellingEverywhere(t, pair{strings.Repeat("x:", 200), "y"}, strings.Repeat("x%3A", 200)+":y")
	wantSpellingEverywhere(t,
		mixed{255, true, [2]byte{1, ':'}, someUUID, 1, "eu", time.Date(2024, 2, 29, 1, 2, 3, 0, time.UTC)},
		"255:true:013a:ab010203-0405-0607-0809-0a0b0c0d0e0f:%25:region%3Aeu:2024-02-29T01%3A02%3A03Z")

	// A field of a field is escaped twice.
	wantSpellingEverywhere(t,
		regional{"e:u", tenantAddr{"a%", netip.MustParseAddr("::1")}}, "e%3Au:a%2525%3A%253A%253A1")
}

// A function of tags may parse the key of every hit.
func TestParseAllocatesOnlyTheKey(t *testing.T) {
	type userID struct {
		Tenant string
		Number int64
	}
	var key userID
	objects := testing.AllocsPerRun(100, func() { key, _ = Parse[userID]("acme:1000042") })
	if objects > 1 || key != (userID{"acme", 1000042}) {
		t.Errorf("Parse allocates %v objects for %v", objects, key)
	}
}
