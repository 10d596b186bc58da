package goredis_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A marshaler counts the calls of its MarshalBinary.
type marshaler struct {
	calls int
	err   error
}

func (m *marshaler) MarshalBinary() ([]byte, error) {
	m.calls++
	return []byte("marshaled"), m.err
}

// An argument shares its cached reply with the text that go-redis sends for it, and with no other text.
func TestArgumentsOfEveryTypeHit(t *testing.T) {
	t.Parallel()
	ctx, server := t.Context(), redistest.Start(t, redistest.Config{})
	plain, rdb := plainClient(t, server), plainClient(t, server)
	near := attachWith(t, rdb, patient)
	moment := time.Date(2026, 3, 4, 5, 6, 7, 800, time.FixedZone("", 3600))
	for i, member := range []any{
		nil, float32(0.1), moment, net.ParseIP("192.0.2.1"), netip.MustParseAddr("192.0.2.1"), new(marshaler),
		new("text"), new(true), new(-1), new(int8(2)), new(int16(3)), new(int32(4)), new(int64(5)),
		new(uint(6)), new(uint8(7)), new(uint16(8)), new(uint32(9)), new(uint64(10)),
		new(float32(0.1)), new(0.1), &moment, new(time.Second),
		(*string)(nil), (*bool)(nil), (*int)(nil), (*float64)(nil), (*time.Time)(nil), (*time.Duration)(nil),
	} {
		key := fmt.Sprint("test:set:", i)
		check(t, plain.SAdd(ctx, key, member, member).Err())
		text, err := plain.SRandMember(ctx, key).Result()
		check(t, err)
		check(t, near.Client().Fence(ctx))
		untilHit(t, near, func() { check(t, rdb.SIsMember(ctx, key, text).Err()) })
		before := hits(near)
		if found, err := rdb.SIsMember(ctx, key, member).Result(); !found || hits(near) != before+1 {
			t.Errorf("%T, sent as %q: found: %t, %v, with %d hits", member, text, found, err, hits(near)-before)
		}
	}
}

func TestArgumentThatFailsToMarshalIsNoHit(t *testing.T) {
	t.Parallel()
	ctx, rdb := t.Context(), plainClient(t, redistest.Start(t, redistest.Config{}))
	near := attachWith(t, rdb, patient)
	untilHit(t, near, func() { check(t, rdb.SIsMember(ctx, "test:set", "marshaled").Err()) })
	failing := &marshaler{err: errors.New("no text")}
	if err := rdb.SIsMember(ctx, "test:set", failing).Err(); !errors.Is(err, failing.err) {
		t.Errorf("got %v, want %v", err, failing.err)
	}
}

func TestValueOfAWriteIsMarshaledOnce(t *testing.T) {
	t.Parallel()
	rdb, options := plainClient(t, redistest.Start(t, redistest.Config{})), patient
	options.UnorderedPrefixes = []string{"rate:"}
	attachWith(t, rdb, options)
	value := new(marshaler)
	check(t, rdb.Set(t.Context(), "test:k", value, 0).Err())
	if value.calls != 1 {
		t.Errorf("%d calls of MarshalBinary", value.calls)
	}
}
