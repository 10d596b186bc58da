package dropin

import (
	"strings"
	"testing"
)

// A read may be sent again after an outage or a failover. PUBLISH changes no key, but must not be repeated.
func TestPublishIsNoRead(t *testing.T) {
	for _, name := range []string{"publish", "SPUBLISH"} {
		var e Effects
		if e.Add([]string{name, "user:events", "user:1"}, []string{"user:"}); e.ReadsValues() || len(e.Keys()) > 0 {
			t.Errorf("%s reads: %v, and names the keys %q", name, e.ReadsValues(), e.Keys())
		}
	}
}

// Commands are exempt from ordering only if they name keys, and all of those are exempt. A semicolon separates the
// commands of one connection.
func TestExemptions(t *testing.T) {
	for synchronizes, all := range map[bool][]string{
		false: {
			"EVALSHA sha 1 rate:1 10 lock", "eval script 2 rate:1 rate:2", "FCALL f 1 rate:1", "SET rate:1 v NX", "BRPOP rate:1 rate:2 0", "LMOVE rate:1 rate:2 LEFT LEFT",
			"BLMPOP 0 1 rate:1 LEFT", "ZMPOP 1 rate:1 MIN", "XREAD COUNT 1 STREAMS rate:1 0", "XREADGROUP GROUP streams me STREAMS rate:1 >", "XRANGE rate:1 - +",
			"ZMOVE rate:1 rate:2 MIN", "BZMOVE rate:1 rate:2 MIN 0", "ZMOVEMEMBER rate:1 rate:2 m", "DELIFEQ rate:1 v",
			"MULTI;INCR rate:1;EXPIRE rate:1 60;EXEC", "WATCH rate:1;MULTI;ZREMRANGEBYSCORE rate:1 0 9;DEL rate:2;EXEC",
		},
		true: {
			"EVALSHA sha 0", "EVALSHA sha 0 rate:1", "EVALSHA sha 2 rate:1 lock", "EVALSHA sha 2 lock rate:1", "EVAL rate:1 1 lock", "EVAL", "EVAL script 2 rate:1", "EVAL script -1 rate:1",
			"SET lock rate:1 NX", "BRPOP rate:1 jobs 0", "BRPOP", "LMOVE jobs rate:1 LEFT LEFT", "LMOVE rate:1 jobs LEFT LEFT", "MSETNX rate:1 rate:v lock v", "BLMPOP 0 2 rate:1 jobs LEFT",
			"XREAD STREAMS rate:1 jobs 0 0", "XREADGROUP GROUP streams rate:me STREAMS jobs >",
			"ZMOVE jobs rate:1 MIN", "BZMOVE rate:1 jobs MIN 0", "ZMOVEMEMBER jobs mine m",
			"DELIFEQ lock v", "DELEX lock IFEQ v",
			"EXEC", "MULTI;EXEC", "MULTI;INCR rate:1;INCR other;EXEC", "MULTI;INCR rate:1;PING;EXEC", "MULTI;INCR rate:1;EVAL script 0;EXEC", "MULTI;DEL rate:1 other;EXEC",
			"WATCH other;MULTI;INCR rate:1;EXEC",
		},
	} {
		for _, sequence := range all {
			var transaction Transaction
			var pipeline, last Effects
			for line := range strings.SplitSeq(sequence, ";") {
				var e Effects
				parts := strings.Fields(line)
				e.Add(parts, nil, "rate:")
				pipeline.Add(parts, nil, "rate:")
				last = Effects{}
				transaction.Pass(parts[0], e, &last)
			}
			if last.Synchronizes() != synchronizes || pipeline.Synchronizes() != synchronizes {
				t.Errorf("%s synchronizes one by one: %t, and as a pipeline: %t", sequence, last.Synchronizes(), pipeline.Synchronizes())
			}
		}
	}
}

// A value, a member or a channel may be spelled like a cached key. A script or an unknown command may use it as a key.
func TestOnlyKeysAreEvicted(t *testing.T) {
	for command, want := range map[string]string{
		"PFADD visitors user:1":        "",
		"geoadd user:2 13 52 user:1":   "user:2",
		"BF.ADD seen user:1":           "",
		"MSET last user:1 user:2 v":    "user:2",
		"SMOVE online offline user:1":  "",
		"PUBSUB NUMSUB user:1":         "",
		"DEBUG OBJECT user:1":          "",
		"EVAL script 1 user:2 user:1":  "user:2 user:1",
		"MODULE.COMMAND user:2 user:1": "user:2 user:1",
	} {
		var e Effects
		e.Add(strings.Fields(command), []string{"user:"})
		if got := strings.Join(e.Keys(), " "); got != want {
			t.Errorf("%s names the keys %q, want %q", command, got, want)
		}
	}
}
