package nearcachetest

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/redis/resp"
)

// A Push is an invalidation message. It names the keys that one iteration of the server's event loop has changed under
// one prefix.
type Push struct {
	Keys       []string // in the order of the server
	Everything bool     // FLUSHALL and the like: no keys are named
}

// concerns reports whether the push is one that a fault for these keys is about; without keys it is about every push.
func (p Push) concerns(keys []string) bool {
	return len(keys) == 0 || slices.ContainsFunc(p.Keys, func(key string) bool { return slices.Contains(keys, key) })
}

// frames cuts what a connection brings into messages. From the first thing that is none on it hands out whatever comes, as it
// comes: the other side will know what to make of it.
type frames struct {
	from    *bufio.Reader
	foreign bool
}

func newFrames(from io.Reader) *frames { return &frames{from: bufio.NewReader(from)} }

// all yields what the connection brings, until it ends.
func (f *frames) all(yield func([]byte) bool) {
	for {
		frame, err := f.next()
		if len(frame) > 0 && !yield(frame) || err != nil {
			return
		}
	}
}

// next returns bytes, or an error, or both.
func (f *frames) next() (frame []byte, err error) {
	if !f.foreign {
		if frame, err = resp.ReadFrame(f.from); !errors.Is(err, resp.ErrSyntax) {
			return frame, err
		}
		f.foreign = true
	} else if _, err := f.from.Peek(1); err != nil {
		return nil, err
	}
	rest, _ := f.from.Peek(f.from.Buffered())
	frame = append(frame, rest...)
	_, err = f.from.Discard(len(rest))
	return frame, err
}

// stringsOf returns the strings of a message, however they are nested.
func stringsOf(message []byte) []string {
	var found []string
	var collect func(resp.Value)
	collect = func(v resp.Value) {
		if v.Kind == '+' || v.Kind == '$' {
			found = append(found, v.Text)
		}
		for _, element := range v.Elements {
			collect(element)
		}
	}
	v, _ := resp.Read(bufio.NewReaderSize(bytes.NewReader(message), min(len(message), 4096)), len(message)) // a malformed message has no strings
	collect(v)
	return found
}

// asPush returns the invalidation that a message is, if it is one: ">2 invalidate [key …]" or ">2 invalidate null".
func asPush(frame []byte) (Push, bool) {
	if frame[0] != '>' {
		return Push{}, false
	}
	words := stringsOf(frame)
	if len(words) == 0 || words[0] != "invalidate" {
		return Push{}, false
	}
	return Push{Keys: words[1:], Everything: len(words) == 1}, true
}

// startsTracking reports whether a command is CLIENT TRACKING ON.
func startsTracking(frame []byte) bool {
	want := []string{"CLIENT", "TRACKING", "ON"}
	words := stringsOf(frame)
	return slices.EqualFunc(words[:min(len(words), len(want))], want, strings.EqualFold)
}
