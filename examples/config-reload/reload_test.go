package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

func TestEveryNodeFollows(t *testing.T) {
	redis := redistest.Start(t, redistest.Config{}).Addr()
	for _, transport := range []string{"pubsub", "streams"} {
		t.Run(transport, func(t *testing.T) {
			var out bytes.Buffer
			if err := run(t.Context(), &out, transport, redis); err != nil {
				t.Fatalf("%v\n%s", err, out.String())
			}
			t.Log(out.String())
			for _, line := range []string{
				"all have version 2", "roll call: node-0 has 2 node-1 has 2 node-2 has 2, 0 are missing", "node-2 is at version 2, the others at 3",
				"node-2 is back: it has version 3",
				"node-3 starts, and has version 3", "node-3  3",
			} {
				if !strings.Contains(out.String(), line) {
					t.Errorf("the output lacks %q", line)
				}
			}
		})
	}
}

func TestTransportsThatWillNotDo(t *testing.T) {
	redis := redistest.Start(t, redistest.Config{}).Addr()
	for transport, word := range map[string]string{"pigeon": `"pigeon"`, "memory": "choose another"} {
		if err := run(t.Context(), t.Output(), transport, redis); err == nil || !strings.Contains(err.Error(), word) {
			t.Errorf("%s: %v", transport, err)
		}
	}
}
