package dropin

import "testing"

// These are the values of go-redis's commands. Package dropin_test of the integration tests covers rueidis's messages.
func TestWhichValuesShowAnExpiredField(t *testing.T) {
	const live = int64(-1)
	for name, test := range map[string]struct {
		value   any
		ttls    []any
		expired bool
	}{
		"HGET":                   {"", []any{absentField}, true},
		"HGET, absent":           {Absent{}, []any{absentField}, false},
		"HGET, live":             {"v", []any{live}, false},
		"HEXISTS":                {true, []any{absentField}, true},
		"HEXISTS, absent":        {false, []any{absentField}, false},
		"HSTRLEN":                {int64(3), []any{absentField}, true},
		"HSTRLEN, absent":        {int64(0), []any{absentField}, false},
		"HMGET":                  {[]any{nil, "v"}, []any{absentField, absentField}, true},
		"HMGET, one absent":      {[]any{"v", nil}, []any{live, absentField}, false},
		"SMISMEMBER":             {[]bool{false, true}, []any{absentField, absentField}, true},
		"SMISMEMBER, one absent": {[]bool{true, false}, []any{live, absentField}, false},
	} {
		if got := showsExpiredField([]Question{{Answer: test.ttls}}, &Reply{Value: test.value}); got != test.expired {
			t.Errorf("%s: got %v, want %v", name, got, test.expired)
		}
	}
}
