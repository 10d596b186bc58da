package reply_test

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

type goRedisError string

func (e goRedisError) Error() string { return string(e) }
func (goRedisError) RedisError()     {}

// The class is the same for a wrapped error, and after a password that is an ordinary word was redacted.
func TestClassify(t *testing.T) {
	for text, want := range map[string]reply.Class{
		"WRONGTYPE Operation against a key holding the wrong kind of value":    reply.WrongType,
		"MOVED 3999 127.0.0.1:6381":                                            reply.Moved,
		"BUSY Redis is busy running a script":                                  reply.Busy,
		"BUSYKEY Target key name already exists":                               reply.Other,
		"NOPERM this user has no permissions to run the 'get' command":         reply.CommandDenied,
		"NOPERM User access has no permissions to run the 'get' command":       reply.CommandDenied,
		"NOPERM No permissions to access a key":                                reply.KeyDenied,
		"ERR ACL failure in script: No permissions to access a key":            reply.KeyDenied,
		"ERR The user executing the script can't run this command":             reply.ScriptDenied,
		"ERR Error running script: @user_script:1: -READONLY You can't":        reply.ReadOnly,
		"ERR unknown command 'HELLO', with args beginning with: 'no such key'": reply.UnknownCommand,
		"ERR unknown command 'SET', with args beginning with: 'k' 'a: -OOM b'": reply.UnknownCommand,
		"ERR Unknown subcommand 'tracking'":                                    reply.UnknownCommand,
		"ERR max number of clients reached":                                    reply.MaxClients,
		"ERR syntax error":                                                     reply.Other,
	} {
		var secrets secret.Keeper
		secrets.Add(text[:3])
		for _, err := range []error{goRedisError(text), reply.HandshakeError(text)} {
			hidden := errors.Join(secrets.Redact(errors.New(text)), fmt.Errorf("wrapped: %w", secrets.Redact(err)))
			if got, redacted := reply.Classify(err), reply.Classify(hidden); got != want || redacted != want {
				t.Errorf("%T %q: class %d, redacted %d, want %d", err, text, got, redacted, want)
			}
		}
	}
}

func TestOnlyErrorRepliesHaveAClass(t *testing.T) {
	var secrets secret.Keeper
	secrets.Add("redis")
	for _, err := range []error{nil, rueidis.Nil, secrets.Redact(rueidis.Nil), goRedisError("redis: nil"), errors.New("OOM"), io.EOF} {
		if class := reply.Classify(err); class != reply.None {
			t.Errorf("%v has the class %d", err, class)
		}
	}
	if err := secrets.Redact(rueidis.Nil); reply.IsNetworkError(err) {
		t.Error("the password redis turns a nil reply into a network error")
	}
	if !reply.IsNetworkError(reply.HandshakeError("WRONGPASS")) || reply.IsNetworkError(secrets.Redact(goRedisError("BUSY redis"))) {
		t.Error("only a refused connection is a network error")
	}
}

func TestIsAbout(t *testing.T) {
	var secrets secret.Keeper
	secrets.Add("SENTINEL")
	for text, want := range map[string]bool{
		"ERR unknown command 'SENTINEL', with args beginning with: 'x'":  true,
		"ERR unknown command `SENTINEL`, with args beginning with: `x`":  true,
		"ERR unknown command 'HELLO', with args beginning with: '3'":     false,
		"NOPERM User u has no permissions to run the 'sentinel' command": false,
	} {
		if got := reply.IsAbout(secrets.Redact(goRedisError(text)), reply.UnknownCommand, "sentinel"); got != want {
			t.Errorf("IsAbout(%q) = %t", text, got)
		}
	}
}

func TestParseRole(t *testing.T) {
	for _, test := range []struct {
		reply any
		want  reply.Role
	}{
		{[]any{"master", int64(7), []any{}}, reply.Primary},
		{[]any{"sentinel", []any{"main"}}, reply.Sentinel},
		{map[string]any{"mode": "standalone", "role": "replica"}, reply.Replica},
		{map[string]any{"mode": "sentinel"}, reply.Sentinel},
		{[]any{"server", "redis", "role", "master"}, reply.Primary},
		{"txt:# Replication\r\nrole:slave\r\n", reply.Replica},
		{"OK", ""}, {[]any{}, ""}, {nil, ""},
	} {
		if got := reply.ParseRole(test.reply); got != test.want {
			t.Errorf("ParseRole(%q) = %q, want %q", test.reply, got, test.want)
		}
	}
}

func TestParseReplication(t *testing.T) {
	const replica = "role:slave\r\nmaster_host:::1\r\nmaster_port:7\r\nslave_repl_offset:5\r\nmaster_replid:h\r\nmaster_link_status:"
	for _, test := range []struct {
		reply any
		want  reply.Replication
	}{
		{[]any{"slave", "::1", int64(7), "connected", int64(5)}, reply.Replication{Role: reply.Replica, Source: "[::1]:7", Offset: 5}},
		{replica + "up", reply.Replication{Role: reply.Replica, History: "h", Source: "[::1]:7", Offset: 5}},
		{replica + "down", reply.Replication{Role: reply.Replica, History: "h", Source: "[::1]:7", Offset: -1}},
		{"role:master\r\nmaster_replid:h\r\nmaster_repl_offset:9", reply.Replication{Role: reply.Primary, History: "h", Offset: 9}},
	} {
		if got, ok := reply.ParseReplication(test.reply); !ok || got != test.want {
			t.Errorf("ParseReplication(%q) = %+v, %t, want %+v", test.reply, got, ok, test.want)
		}
	}
	if got, ok := reply.ParseReplication("role:master"); ok {
		t.Errorf("a reply without an offset gives %+v", got)
	}
}

func TestInfoField(t *testing.T) {
	const info = "txt:maxmemory_policy:allkeys-lru\r\nmaxmemory:100\r\naddress:host:6379"
	for name, want := range map[string]string{"maxmemory_policy": "allkeys-lru", "maxmemory": "100", "address": "host:6379", "memory": ""} {
		if got := reply.Info(info).Field(name); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
