package tracking

import (
	"bufio"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

// The parsers in this file take a reply as rueidis decodes it: string, int64, float64, bool, error, []any,
// map[string]any or nil.

// A helloReply holds the fields of the reply to HELLO that describe the server and the connection.
type helloReply struct {
	product    string // "redis", "valkey"
	version    string
	protocol   int64
	connection int64 // the ID in CLIENT LIST
	mode       string
}

// modeCluster is the mode that HELLO reports for a cluster node.
const modeCluster = "cluster"

func parseHello(value any) (helloReply, error) {
	fields, err := asMap(value)
	if err != nil {
		return helloReply{}, fmt.Errorf("reply of HELLO: %w", err)
	}
	var hello helloReply
	hello.product, _ = fields["server"].(string)
	hello.version, _ = fields["version"].(string)
	hello.connection, _ = fields["id"].(int64)
	hello.mode, _ = fields["mode"].(string)
	var ok bool
	if hello.protocol, ok = fields["proto"].(int64); !ok {
		return helloReply{}, fmt.Errorf("reply of HELLO: no protocol version in %s", excerpt(value))
	}
	return hello, nil
}

// decodeMap decodes the strings and integers of a RESP3 map, as rueidis does. ok is false unless raw starts with a
// complete map.
func decodeMap(raw string) (fields map[string]any, ok bool) {
	value, err := resp.Read(bufio.NewReader(strings.NewReader(raw)), len(raw))
	if err != nil || value.Kind != '%' {
		return nil, false
	}
	fields = make(map[string]any)
	for pair := range slices.Chunk(value.Elements, 2) {
		name, field := pair[0].Text, pair[1]
		fields[name] = field.Text
		if n, err := strconv.ParseInt(field.Text, 10, 64); err == nil && field.Kind == ':' {
			fields[name] = n
		}
	}
	return fields, true
}

// checkTracking returns an error unless a reply of CLIENT TRACKINGINFO shows BCAST mode with exactly these prefixes.
func checkTracking(value any, prefixes []string) error {
	fields, err := asMap(value)
	if err != nil {
		return fmt.Errorf("reply of CLIENT TRACKINGINFO: %w", err)
	}
	if flags := asStrings(fields["flags"]); !slices.Contains(flags, "bcast") {
		return fmt.Errorf("the server does not broadcast to this connection: its flags are %s", excerpt(flags))
	}
	got, want := asStrings(fields["prefixes"]), slices.Clone(prefixes)
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		return fmt.Errorf("the server follows %d prefixes where %d were asked for, or others", len(got), len(want))
	}
	return nil
}

// checkKeyTracking returns an error unless a reply of CLIENT TRACKINGINFO shows that the server tracks every key that
// the connection reads.
func checkKeyTracking(value any) error {
	fields, err := asMap(value)
	if err != nil {
		return fmt.Errorf("reply of CLIENT TRACKINGINFO: %w", err)
	}
	flags := asStrings(fields["flags"])
	if !slices.Contains(flags, "on") || slices.Contains(flags, "optin") {
		return fmt.Errorf("the server does not track this connection's reads: its flags are %s", excerpt(flags))
	}
	return nil
}

// asMap accepts a map, or the flat array that represents one in RESP2.
func asMap(value any) (map[string]any, error) {
	switch value := value.(type) {
	case map[string]any:
		return value, nil
	case []any:
		if len(value)%2 == 1 {
			return nil, fmt.Errorf("an array of %d elements is not a map", len(value))
		}
		fields := make(map[string]any, len(value)/2)
		for i := 0; i < len(value); i += 2 {
			name, ok := value[i].(string)
			if !ok {
				return nil, fmt.Errorf("a map has a name that is not a string: %s", excerpt(value[i]))
			}
			fields[name] = value[i+1]
		}
		return fields, nil
	}
	return nil, fmt.Errorf("not a map: %s", excerpt(value))
}

// asStrings returns the strings in an array, and skips other elements.
func asStrings(value any) []string {
	elements, _ := value.([]any)
	texts := make([]string, 0, len(elements))
	for _, element := range elements {
		if text, ok := element.(string); ok {
			texts = append(texts, text)
		}
	}
	return texts
}

// excerpt returns the beginning of a reply, for an error message.
func excerpt(value any) string { return fmt.Sprintf("%.100q", fmt.Sprint(value)) }
