package postgres_test

import (
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestDeletionByPatternIsLoggedWithCauseAndCount(t *testing.T) {
	const addHigh = `CREATE TABLE high PARTITION OF events DEFAULT;`
	for name, c := range map[string]struct{ before, event, level, cause string }{
		"TRUNCATE":            {"", `TRUNCATE events`, "INFO", "TRUNCATE"},
		"DROP TABLE":          {"", `DROP TABLE events`, "WARN", "the table was dropped"},
		"dropped partition":   {"", `DROP TABLE low`, "WARN", "a partition"},
		"new partition":       {"", addHigh + `INSERT INTO high VALUES (50)`, "WARN", "a partition"},
		"rewritten partition": {addHigh, `VACUUM FULL high`, "WARN", "a partition"},
		"disabled triggers": {
			"", `ALTER TABLE low DISABLE TRIGGER USER; ALTER TABLE low ENABLE TRIGGER USER`, "WARN", "the table's triggers",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			run(t, w.pool, eventsTable+watchEvents)
			checkAfter(t, w.pool, c.before+`SELECT 1`, "")
			w.set("event:1", "event:2", "event:1:cart")
			logs, options := new(harness.Logs), brisk
			options.Logger = logs.Logger()
			relay(t, w.pool, w.client("event:"), options)
			run(t, w.pool, c.event)

			eventually(t, "the log line", func() bool { return strings.Contains(logs.String(), "done=true") })
			for _, want := range []string{"level=" + c.level, `cause="` + c.cause, "deleted=2 done=true pattern=(?s)^event:-?[0-9]+$ "} {
				if !strings.Contains(logs.String(), want) {
					t.Errorf("the log lacks %q:\n%s", want, logs)
				}
			}
			if w.has("event:1") || !w.has("event:1:cart") {
				t.Error("the relay has deleted other keys than those of the template")
			}
		})
	}
}
