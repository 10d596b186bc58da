package sdktest

import (
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"
)

func TestRefusedPipelinesHaveAnErrorType(t *testing.T) {
	t.Parallel()
	f := newFleet(t)
	n := f.node("refused", nil) // a name is unique in the process, so each parallel test needs its own
	client, err := n.Rueidis()
	check(t, err)
	read := func(keys ...string) {
		var reads []rueidis.CacheableTTL
		for _, key := range keys {
			reads = append(reads, rueidis.CT(client.B().Hget().Key(key).Field("name").Cache(), time.Minute))
		}
		client.DoMultiCache(t.Context(), reads...)
	}
	write := func() error { return n.users.SetMany(t.Context(), map[string]string{"a": "1", "b": "2"}) }
	wantRefused := func(want float64) {
		t.Helper()
		if got := n.value("db.client.operation.duration", "db.operation.name=PIPELINE", "error.type=NOPERM"); got != want {
			t.Errorf("%v pipelines count as refused, want %v", got, want)
		}
	}

	read("user:absent", "user:unknown")
	check(t, write())
	for _, line := range f.series(t) {
		if strings.Contains(line, "error.type") {
			t.Errorf("absent keys and accepted writes count as errors: %s", line)
		}
	}

	f.server.Do(t, "ACL", "SETUSER", "default", "-hget", "-set")
	read("user:1", "user:2")
	wantRefused(1)
	if write() == nil {
		t.Error("the writes have succeeded")
	}
	wantRefused(2)
}
