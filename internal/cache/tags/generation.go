package tags

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"time"
)

// A Generation is the current version of a tag. It is random, so it never repeats, whatever Redis has lost.
type Generation [16]byte

const (
	// GenerationTTL is how long an unused tag keeps its generation. When it expires, the tag's items are no longer
	// found.
	GenerationTTL = 30 * 24 * time.Hour

	// GenerationRenewal is the remaining share of GenerationTTL at which a read restarts the TTL. Restarts should be
	// rare, because each invalidates the generation on all nodes.
	GenerationRenewal = 0.5

	// RegisteredRenewal replaces GenerationRenewal under per-key tracking: a read restarts the TTL after an hour. Redis
	// remembers each connection that has read a generation, even a closed connection, until the key changes. The
	// restart frees that memory.
	RegisteredRenewal = 1 - float64(time.Hour)/float64(GenerationTTL)

	// LocationBytes is the length of the encoded generation that precedes an item's key.
	LocationBytes = 22
)

// NewGeneration returns a random generation.
func NewGeneration() (g Generation) {
	_, _ = rand.Read(g[:]) // it never fails
	return g
}

// Encode returns the generation as Redis stores it, in hexadecimal.
func (g Generation) Encode() ([]byte, error) { return hex.AppendEncode(nil, g[:]), nil }

// Decode is the inverse of Generation.Encode.
func Decode(data []byte) (g Generation, err error) {
	if n, err := hex.Decode(g[:], data[:min(len(data), 2*len(g))]); err != nil || n != len(g) || len(data) != 2*n {
		return g, errors.New("nearcache: not the generation of a tag")
	}
	return g, nil
}

// add combines generations by XOR, so the sum changes whenever one of them does.
func (g *Generation) add(other *Generation) {
	const half = len(g) / 2 // XOR 8 bytes at a time, because every tagged hit runs this
	words := binary.LittleEndian
	words.PutUint64(g[:], words.Uint64(g[:])^words.Uint64(other[:]))
	words.PutUint64(g[half:], words.Uint64(g[half:])^words.Uint64(other[half:]))
}

// encodeHead writes the text that precedes the key in a location.
func (g Generation) encodeHead(head *[LocationBytes]byte) {
	base64.RawURLEncoding.Encode(head[:], g[:])
}

// Location returns the location of a key under this generation: the key under which its item is stored.
func (g Generation) Location(key string) string {
	var head [LocationBytes]byte
	g.encodeHead(&head)
	return string(head[:]) + key
}

// KeyOf is the inverse of Generation.Location.
func KeyOf(location string) string { return location[LocationBytes:] }
