package rig

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
)

// An Item is a value: the write that made it, and when this process decoded or loaded it.
type Item struct {
	Key     int
	Version uint64
	Made    oracle.Instant
	Padding []byte // the first dots of a decoded value, so that a shallow copy of an Item shares something
}

// Encode gives items the sizes of small records.
func Encode(key int, version uint64) []byte {
	b := make([]byte, 0, 1024)
	b = strconv.AppendInt(b, int64(key), 10)
	b = append(b, ' ')
	b = strconv.AppendUint(b, version, 10)
	b = append(b, ' ')
	return append(b, bytes.Repeat([]byte{'.'}, 32+int(version%32)*24)...)
}

var errNoItem = errors.New("not a value of this program")

// Decode returns an item that is made now.
func Decode(data []byte) (*Item, error) {
	key, rest, ok := bytes.Cut(data, []byte{' '})
	version, padding, ok2 := bytes.Cut(rest, []byte{' '})
	if !ok || !ok2 || len(padding) < 32 {
		return nil, fmt.Errorf("%w: %q", errNoItem, data)
	}
	k, err := strconv.Atoi(string(key))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoItem, err)
	}
	v, err := strconv.ParseUint(string(version), 10, 64)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoItem, err)
	}
	return &Item{Key: k, Version: v, Made: oracle.Now(), Padding: bytes.Clone(padding[:8])}, nil
}

// Codec stores items with Encode and Decode.
var Codec = nearcache.Codec[*Item]{
	Encode: func(i *Item) ([]byte, error) { return Encode(i.Key, i.Version), nil },
	Decode: Decode,
}

// longAgo is before any read.
const longAgo oracle.Instant = math.MinInt64

// ItemOf decodes a reply.
func ItemOf(result rueidis.RedisResult) (*Item, error) {
	text, err := result.ToString()
	switch {
	case rueidis.IsRedisNil(err):
		return nil, nearcache.ErrNotFound
	case err != nil:
		return nil, err
	}
	value, err := Decode([]byte(text))
	if err == nil && result.IsCacheHit() {
		value.Made = longAgo // it was there before
	}
	return value, err
}
