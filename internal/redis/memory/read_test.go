package memory

import (
	"bufio"
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

func TestCommand(t *testing.T) {
	want := []string{"SET", "", "a\r\nb", strings.Repeat("x", 10_000)}
	if got, err := ReadCommand(bufio.NewReader(bytes.NewReader(resp.AppendCommand(nil, want...)))); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %.20q, %v", got, err)
	}
	for _, message := range []string{"PING\r\n", "+PING\r\n", "*-1\r\n", "*1\r\n:1\r\n", "*1\r\n$-1\r\n"} {
		if _, err := ReadCommand(bufio.NewReader(strings.NewReader(message))); !errors.Is(err, resp.ErrSyntax) {
			t.Errorf("ReadCommand(%q): %v, want ErrSyntax", message, err)
		}
	}
}
