// Package resp reads and writes the Redis protocol (RESP2 and RESP3) on connections that rueidis does not own.
package resp

import (
	"bufio"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// ErrSyntax is wrapped by the error for input that is not RESP or exceeds a limit. Other errors come from the
// connection.
var ErrSyntax = errors.New("does not speak the protocol of Redis")

const (
	maxDepth = 1024
	// maxChunk is the most bytes that are allocated before they have arrived, so that a false length in a header cannot
	// exhaust the memory. A longer string is copied twice.
	maxChunk = 1 << 20
)

// A Value is a decoded message. A null has the Kind '_' in both protocol versions.
type Value struct {
	Kind     byte    // the first byte on the wire, such as '+', '-', '$', '*' or '>'
	Text     string  // of a string, a number or an error
	Elements []Value // of an array, a set, a push or a map; a map's keys and values alternate
}

// AppendCommand appends an array of bulk strings.
func AppendCommand(b []byte, words ...string) []byte {
	b = fmt.Appendf(b, "*%d\r\n", len(words))
	for _, word := range words {
		b = fmt.Appendf(b, "$%d\r\n%s\r\n", len(word), word)
	}
	return b
}

// Read decodes the next message. No string may have more than limit bytes, and no aggregate more than limit entries.
// Attributes are skipped.
func Read(from *bufio.Reader, limit int) (Value, error) {
	return ReadInto(from, limit, nil)
}

// ReadInto is Read, but stores the message's Elements in spare if they fit. Their strings are new, and may be kept.
func ReadInto(from *bufio.Reader, limit int, spare []Value) (Value, error) {
	d := decoder{from: from, limit: limit}
	return d.value(0, spare)
}

// ReadFrame returns the next message as it is on the wire. With an error it returns the bytes that it has consumed.
func ReadFrame(from *bufio.Reader) ([]byte, error) {
	d := decoder{from: from, limit: math.MaxInt / 4, keepsRaw: true}
	_, err := d.value(0, nil)
	return d.raw, err
}

// A decoder reads one message.
type decoder struct {
	from     *bufio.Reader
	limit    int
	keepsRaw bool
	raw      []byte // the consumed bytes, if keepsRaw is set
}

func (d *decoder) value(depth int, spare []Value) (Value, error) {
	line, err := d.line()
	if err != nil {
		return Value{}, err
	}
	invalid := func() (Value, error) { return Value{}, fmt.Errorf("%w: %.40q", ErrSyntax, line) }
	if len(line) < 3 || line[len(line)-2] != '\r' || depth > maxDepth {
		return invalid()
	}
	kind, text := line[0], line[1:len(line)-2]
	switch kind {
	case '+', '-', ':', '_', '#', ',', '(':
		return Value{Kind: kind, Text: string(text)}, nil
	}
	n, err := strconv.Atoi(string(text))
	switch {
	case err != nil || n < -1 || n > d.limit:
		return invalid()
	case n == -1 && (kind == '$' || kind == '*'):
		return Value{Kind: '_'}, nil
	case n == -1:
		return invalid()
	}
	switch kind {
	case '$', '=', '!':
		return d.bulk(kind, n)
	case '%', '|':
		n *= 2
	case '*', '~', '>':
	default:
		return invalid()
	}
	if spare == nil {
		spare = make([]Value, 0, min(n, 16))
	}
	v := Value{Kind: kind, Elements: spare[:0]}
	for range n {
		element, err := d.value(depth+1, nil)
		if err != nil {
			return Value{}, err
		}
		v.Elements = append(v.Elements, element)
	}
	if kind == '|' {
		return d.value(depth+1, nil)
	}
	return v, nil
}

// line consumes a line with its ending. The result is valid until the next read.
func (d *decoder) line() ([]byte, error) {
	line, err := d.from.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		start := slices.Clone(line)
		line, err = d.from.ReadBytes('\n')
		line = append(start, line...)
	}
	d.keep(line)
	return line, err
}

// bulk consumes a string of n bytes, and its line ending.
func (d *decoder) bulk(kind byte, n int) (Value, error) {
	chunks := make([]string, 0, 1)
	for rest := n; rest > 0; rest -= maxChunk {
		size := min(rest, maxChunk)
		var chunk strings.Builder
		chunk.Grow(size)
		if err := d.consume(size, func(part []byte) { chunk.Write(part) }); err != nil {
			return Value{}, err
		}
		chunks = append(chunks, chunk.String())
	}
	if err := d.consume(len("\r\n"), func([]byte) {}); err != nil {
		return Value{}, err
	}
	return Value{Kind: kind, Text: strings.Join(chunks, "")}, nil // Join does not copy a single chunk
}

// consume passes the next n bytes to use, as they arrive.
func (d *decoder) consume(n int, use func(part []byte)) error {
	for n > 0 {
		part, err := d.from.Peek(min(n, max(d.from.Buffered(), 1)))
		if err != nil {
			return err
		}
		use(part)
		d.keep(part)
		n -= len(part)
		_, _ = d.from.Discard(len(part)) // cannot fail, because the bytes are buffered
	}
	return nil
}

func (d *decoder) keep(consumed []byte) {
	if d.keepsRaw {
		d.raw = append(d.raw, consumed...)
	}
}
