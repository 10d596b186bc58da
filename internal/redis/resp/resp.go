// Package resp reads and writes the Redis protocol (RESP2 and RESP3) on connections that rueidis does not own.
package resp

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"math"
	"strconv"
)

// ErrSyntax is wrapped by the error for input that is not RESP or exceeds a limit. Other errors come from the
// connection.
var ErrSyntax = errors.New("does not speak the protocol of Redis")

const maxDepth = 1024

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
	d := decoder{from: from, limit: limit}
	return d.value(0)
}

// ReadFrame returns the next message as it is on the wire. With an error it returns the bytes that it has consumed.
func ReadFrame(from *bufio.Reader) ([]byte, error) {
	d := decoder{from: from, limit: math.MaxInt / 4}
	_, err := d.value(0)
	return d.raw.Bytes(), err
}

// A decoder reads one message. It allocates only for bytes that have arrived, so a false length in a header cannot
// exhaust the memory.
type decoder struct {
	from  *bufio.Reader
	limit int
	raw   bytes.Buffer
}

func (d *decoder) value(depth int) (Value, error) {
	line, err := d.from.ReadString('\n')
	d.raw.WriteString(line)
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
		return Value{Kind: kind, Text: text}, nil
	}
	n, err := strconv.Atoi(text)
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
		start := d.raw.Len()
		for rest := n + len("\r\n"); rest > 0; {
			part, err := d.from.Peek(min(rest, max(d.from.Buffered(), 1)))
			if err != nil {
				return Value{}, err
			}
			d.raw.Write(part)
			rest -= len(part)
			_, _ = d.from.Discard(len(part)) // cannot fail, because the bytes are buffered
		}
		return Value{Kind: kind, Text: string(d.raw.Bytes()[start : start+n])}, nil
	case '%', '|':
		n *= 2
	case '*', '~', '>':
	default:
		return invalid()
	}
	v := Value{Kind: kind, Elements: make([]Value, 0, min(n, 16))}
	for range n {
		element, err := d.value(depth + 1)
		if err != nil {
			return Value{}, err
		}
		v.Elements = append(v.Elements, element)
	}
	if kind == '|' {
		return d.value(depth + 1)
	}
	return v, nil
}
