package dropin

import (
	"strings"
	"testing"
)

// A semicolon separates the commands of one connection.
func TestCauseHasPrefixesButNoKeyOrValue(t *testing.T) {
	for commands, want := range map[string]Cause{
		"set lock:secret:1 v:1 nx":                {"SET", prefixSet{"lock:"}},
		"SETNX app:lock:secret v":                 {"SETNX", prefixSet{"app:lock:"}},
		"SETNX app:user:secret:lock v":            {"SETNX", prefixSet{"app:user:"}},
		"LPOP my_jobs:1":                          {"LPOP", prefixSet{"my_jobs:"}},
		"LPOP jobs/1":                             {"LPOP", prefixSet{"jobs/"}},
		"LPOP secret":                             {command: "LPOP"},
		"LPOP secret:":                            {command: "LPOP"},
		"LPOP":                                    {command: "LPOP"},
		"EVAL script:1 0 v:1":                     {command: "EVAL"},
		"EVAL script:1 3 a:1 rate:1 b:1 v:1":      {"EVAL", prefixSet{"a:", "b:"}},
		"MSETNX a:1 v:1":                          {"MSETNX", prefixSet{"a:"}},
		"SET a:1 v;LPOP rate:1;RPOP jobs:1":       {"RPOP", prefixSet{"jobs:"}},
		"MULTI;SET a:1 v:1;INCR a:2;DEL b:1;EXEC": {"EXEC", prefixSet{"a:", "b:"}},
		"AUTH secret:1;MULTI;DEL a:1;EXEC":        {"EXEC", prefixSet{"a:"}},
		"BLPOP a:1 b:1 c:1 d:1 e:1 0":             {"BLPOP", prefixSet{"a:", "b:", "c:", "d:"}},
	} {
		var transaction Transaction
		var all Effects
		for command := range strings.SplitSeq(commands, ";") {
			var e Effects
			parts := strings.Fields(command)
			e.Add(parts, []string{"app:user:"}, "rate:")
			transaction.Pass(parts[0], e, &all)
		}
		if got := all.Cause(); got != want {
			t.Errorf("%s: got %q, want %q", commands, got, want)
		}
	}
}
