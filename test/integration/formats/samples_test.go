package formats_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A sample is what some calls of an earlier commit have written.
type sample struct {
	format, name string
	commands     [][]string
}

// argument matches a Go string or a bare word.
var argument = regexp.MustCompile(`"(\\.|[^"\\])*"|\S+`)

// readSamples parses all files in testdata. The package comment has their syntax.
func readSamples(t *testing.T) (samples []sample) {
	files, err := os.ReadDir("testdata")
	Check(t, err)
	for _, file := range files {
		text, err := os.ReadFile(filepath.Join("testdata", file.Name()))
		Check(t, err)
		format := strings.TrimSuffix(file.Name(), ".txt")
		for line := range strings.Lines(string(text)) {
			switch line = strings.TrimSpace(line); {
			case line == "" || line[0] == '#':
			case line[0] == '[':
				samples = append(samples, sample{format: format, name: strings.Trim(line, "[]")})
			case len(samples) == 0 || samples[len(samples)-1].format != format:
				t.Fatalf("%s: this line belongs to no sample: %s", format, line)
			default:
				last := &samples[len(samples)-1]
				last.commands = append(last.commands, parseCommand(t, line))
			}
		}
	}
	return samples
}

func parseCommand(t *testing.T, line string) []string {
	command := argument.FindAllString(line, -1)
	for i, text := range command {
		if text[0] != '"' {
			continue
		}
		var err error
		if command[i], err = strconv.Unquote(text); err != nil {
			t.Fatalf("%v: %s", err, line)
		}
	}
	return command
}

// restore sends the sample's commands to a server.
func (s sample) restore(t *testing.T, server Redis) {
	t.Helper()
	for _, command := range s.commands {
		server.Do(t, command...)
	}
}

// start returns a server that holds the sample, and a node on that server.
func (s sample) start(t *testing.T) (Redis, *nearcache.Client) {
	t.Helper()
	server := StartRedis(t)
	s.restore(t, server)
	return server, Open(t, OptionsFor(server))
}

// only returns the part of the sample whose keys pass a filter.
func (s sample) only(keep func(key string) bool) sample {
	part := sample{format: s.format, name: s.name}
	for _, command := range s.commands {
		if keep(command[1]) {
			part.commands = append(part.commands, command)
		}
	}
	return part
}

// payload returns the value of a SET, or the frame of a PUBLISH.
func (s sample) payload(i int) []byte { return []byte(s.commands[i][2]) }
