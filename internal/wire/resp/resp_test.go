package resp

import (
	"bufio"
	"errors"
	"io"
	"math"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"
)

// trickle returns a reader that receives text one byte at a time.
func trickle(text string) *bufio.Reader {
	return bufio.NewReader(iotest.OneByteReader(strings.NewReader(text)))
}

var messages = map[string]Value{
	"+OK\r\n":                     {Kind: '+', Text: "OK"},
	"-ERR no\r\n":                 {Kind: '-', Text: "ERR no"},
	":-7\r\n":                     {Kind: ':', Text: "-7"},
	"_\r\n":                       {Kind: '_'},
	"$-1\r\n":                     {Kind: '_'},
	"*-1\r\n":                     {Kind: '_'},
	"$0\r\n\r\n":                  {Kind: '$'},
	"$4\r\na\r\nb\r\n":            {Kind: '$', Text: "a\r\nb"},
	"%1\r\n+k\r\n#t\r\n":          {Kind: '%', Elements: []Value{{Kind: '+', Text: "k"}, {Kind: '#', Text: "t"}}},
	">1\r\n*1\r\n,1.5\r\n":        {Kind: '>', Elements: []Value{{Kind: '*', Elements: []Value{{Kind: ',', Text: "1.5"}}}}},
	"|1\r\n+ttl\r\n:3\r\n+OK\r\n": {Kind: '+', Text: "OK"},
}

func TestRead(t *testing.T) {
	for message, want := range messages {
		if got, err := Read(trickle(message), 8); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("Read(%q) = %+v, %v; want %+v", message, got, err, want)
		}
		if got, err := ReadInto(trickle(message), 8, []Value{{Text: "old"}}); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("ReadInto(%q) = %+v, %v; want %+v", message, got, err, want)
		}
		if got, err := ReadFrame(trickle(message + "+next\r\n")); err != nil || string(got) != message {
			t.Errorf("ReadFrame(%q) = %q, %v", message, got, err)
		}
		for end := range len(message) {
			if got, err := ReadFrame(trickle(message[:end])); !errors.Is(err, io.EOF) || string(got) != message[:end] {
				t.Errorf("ReadFrame(%q) = %q, %v; want the input and EOF", message[:end], got, err)
			}
		}
	}
}

func TestReadRejectsInvalidInput(t *testing.T) {
	for _, message := range []string{
		"\r\n", "+OK\n", "HTTP/1.1 400 Bad Request\r\n", "?1\r\n", "$-2\r\n", "%-1\r\n", "$?\r\n",
		"$9\r\n", "*9\r\n", strings.Repeat("*1\r\n", maxDepth+2),
	} {
		if _, err := Read(trickle(message), 8); !errors.Is(err, ErrSyntax) {
			t.Errorf("Read(%.20q): %v, want ErrSyntax", message, err)
		}
	}
}

func TestReadBeyondTheBuffer(t *testing.T) {
	for _, size := range []int{5000, maxChunk, maxChunk + 1, 2*maxChunk + 7} {
		text := strings.Repeat("0123456", size/7+1)[:size]
		message := "*2\r\n" + string(AppendCommand(nil, text)) + "+" + text + "\r\n"
		from := bufio.NewReader(strings.NewReader(message + message))
		got, err := Read(from, size)
		if err != nil || got.Elements[0].Elements[0].Text != text || got.Elements[1].Text != text {
			t.Errorf("Read changes a string or a line of %d bytes: %v", size, err)
		}
		if raw, err := ReadFrame(from); err != nil || string(raw) != message {
			t.Errorf("ReadFrame changes a string or a line of %d bytes: %v", size, err)
		}
	}
}

func TestReadAllocatesLittle(t *testing.T) {
	for name, message := range map[string]string{
		"a string is copied once":        string(AppendCommand(nil, strings.Repeat("x", maxChunk))),
		"a false length is not believed": "$1000000000\r\nx",
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, _ = Read(bufio.NewReader(strings.NewReader(message)), math.MaxInt32)
		runtime.ReadMemStats(&after)
		if got := after.TotalAlloc - before.TotalAlloc; got > maxChunk*3/2 {
			t.Errorf("%s: %d bytes allocated, want about %d", name, got, maxChunk)
		}
	}
}
