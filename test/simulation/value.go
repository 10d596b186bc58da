package simulation

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/go-nearcache/nearcache"
)

// An item is a key of one of the caches.
type item struct{ cache, key int }

var cacheNames = [...]string{"a", "b", "m"}

// mirrored is the cache whose items steps read from the mirror. It exists only with the option "mirror", and only writes.
const mirrored = 2

func prefixOf(cache int) string { return cacheNames[cache] + ":" }

func (i item) String() string { return fmt.Sprintf("%s:%d", cacheNames[i.cache], i.key) }

// Steps write only the hot keys. Batches read further keys.
const (
	hotKeys   = 3
	absentKey = 1 // the source has no row for it at first
	largeKey  = 2 // its values exceed MaxValueBytes
)

var padding = strings.Repeat("x", 128)

// A value tells the checker where it came from.
type value struct {
	Key     int
	Version int   // of the write
	Load    int   // the number of the load that returned it, from 1; 0 if it was written to the cache
	Expires int64 // in Unix nanoseconds, for the option Until
	Padding string
	Copy    bool // Config.Clone has returned it

	// Read is the only memory that a value references. Readers may set it: see settings.take. JSON fills this pointer, so
	// the cache copies it. With binaryCodec, the cache decodes each reader's value.
	Read *bool

	WasRead bool `json:",omitempty"` // another reader had set Read
}

// take returns the record of a value that a cache has returned. The reader may then overwrite that value.
func (s *settings) take(v value) value {
	if v.Read != nil {
		v.WasRead = *v.Read
		if s.overwrites {
			*v.Read = true
		}
	}
	v.Read = nil // so that records can be compared
	return v
}

var binaryCodec = nearcache.Codec[value]{
	Encode: func(v value) ([]byte, error) {
		data, err := binary.Append([]byte{'v'}, binary.BigEndian, []int64{int64(v.Key), int64(v.Version), int64(v.Load), v.Expires})
		return append(data, v.Padding...), err
	},
	Decode: func(data []byte) (value, error) {
		fields := make([]int64, 4)
		n, err := binary.Decode(data[1:], binary.BigEndian, fields)
		return value{
			Key: int(fields[0]), Version: int(fields[1]), Load: int(fields[2]), Expires: fields[3],
			Padding: string(data[1+n:]), Read: new(false),
		}, err
	},
}
