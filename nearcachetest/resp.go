package nearcachetest

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

// A Push is an invalidation message. It names the keys that one iteration of the server's event loop has changed under
// one prefix.
type Push struct {
	Keys       []string // in the order of the server
	Everything bool     // all keys are invalidated, as after FLUSHALL; Keys is empty
}

// concerns reports whether the push names one of the keys. An empty list matches every push.
func (p Push) concerns(keys []string) bool {
	return len(keys) == 0 || slices.ContainsFunc(p.Keys, func(key string) bool { return slices.Contains(keys, key) })
}

// frames splits a connection's byte stream into RESP messages. After the first bytes that are not valid RESP, it passes
// all data through unparsed, and leaves the error to the receiver.
type frames struct {
	from    *bufio.Reader
	foreign bool
}

func newFrames(from io.Reader) *frames { return &frames{from: bufio.NewReader(from)} }

// all yields each message of the connection, until a read fails.
func (f *frames) all(yield func([]byte) bool) {
	for {
		frame, err := f.next()
		if len(frame) > 0 && !yield(frame) || err != nil {
			return
		}
	}
}

// next returns the next message, or unparsed bytes after invalid RESP. It may return bytes together with an error.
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

// stringsOf returns all strings in a RESP message, including those in nested arrays.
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

// asPush parses a RESP3 invalidation: ">2 invalidate [key …]" or ">2 invalidate null". It returns false for any other
// message.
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
