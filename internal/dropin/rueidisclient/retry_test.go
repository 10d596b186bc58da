package rueidisclient

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/rueidismsg"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

// modal is a rueidis.Client that only has a mode.
type modal struct {
	rueidis.Client
	mode rueidis.ClientMode
}

func (modal) B() (builder rueidis.Builder) { return builder }
func (m modal) Mode() rueidis.ClientMode   { return m.mode }

func newPolicy(mode rueidis.ClientMode) retryPolicy {
	pool := &servers.Pool{Client: modal{mode: mode}}
	pool.Secrets = new(secret.Keeper)
	return retryPolicy{pool: pool, client: pool.Client}
}

// commandOfText builds a read for GET, a retryable write for a name that ends in "!", and a plain write otherwise.
func commandOfText(text string) rueidis.Completed {
	command := modal{}.B().Arbitrary(strings.Fields(strings.Replace(text, "!", "", 1))...)
	switch {
	case strings.HasPrefix(text, "GET"):
		return command.ReadOnly()
	case strings.Contains(text, "!"):
		return command.Build().ToRetryable()
	}
	return command.Build()
}

func resultOfText(text string) rueidis.RedisResult {
	switch text {
	case "ok":
		return rueidis.RedisResult{}
	case "EOF":
		return rueidis.NewErrorResult(io.EOF)
	case "closed":
		return rueidis.NewErrorResult(rueidis.ErrClosing)
	case "unowned":
		return rueidis.NewErrorResult(rueidis.ErrNoSlot)
	case "full":
		return rueidis.NewErrorResult(&dial.Error{Cause: reply.HandshakeError("max number of clients reached")})
	}
	return rueidis.NewResult(rueidis.RedisMessage(*rueidismsg.Error(text)), nil)
}

func TestWhichCommandsOfAPipelineAreRetried(t *testing.T) {
	for _, c := range []struct{ client, commands, results, want string }{
		{"standalone", "GET a,GET b,GET c", "ok,LOADING,ok", "GET b,GET c"},
		{"standalone", "GET a", "full", "GET a"},
		{"standalone", "GET a", "TRYAGAIN", ""},
		{"standalone", "GET a", "BUSY", ""},
		{"standalone", "GET a,SET b", "EOF,EOF", ""},
		{"standalone", "SET! a 1,SET! a 2", "LOADING,ok", "SET a 1,SET a 2"},
		{"standalone", "MULTI!,SET! a,EXEC!", "ok,ok,EOF", "MULTI,SET a,EXEC"},
		{"standalone", "MULTI,GET a,EXEC", "ok,LOADING,EXECABORT", ""},
		{"sentinel", "GET a", "closed", "GET a"}, // a failover has closed the connection
		{"cluster", "GET a,SET b,GET c,GET d,SET! e", "EOF,EOF,ok,TRYAGAIN,CLUSTERDOWN", "GET a,GET d,SET e"},
		{"cluster", "GET a", "MOVED 1 host:1", ""}, // after MaxMovedRedirections
		{"cluster", "GET a", "unowned", ""},
		{"cluster", "MULTI,SET a,GET a,EXEC,GET b", "ok,ok,TRYAGAIN,EXECABORT,ok", "MULTI,SET a,GET a,EXEC"},
		{"cluster", "MULTI,SET a,GET a,EXEC,GET b", "ok,ok,EOF,EOF,EOF", "GET b"}, // the transaction may have run
		{"cluster", "MULTI,SET a,GET a,EXEC", "NOPERM,ok,TRYAGAIN,EXEC without MULTI", ""},
		{"standalone dedicated", "GET a", "LOADING", "GET a"},
		{"standalone dedicated", "GET a", "EOF", ""},
		{"cluster dedicated", "SET a,GET a", "TRYAGAIN,TRYAGAIN", ""},
	} {
		mode, _, dedicated := strings.Cut(c.client, " ")
		p := newPolicy(rueidis.ClientMode(mode))
		p.dedicated = dedicated
		var sent [][]string
		p.doMulti(t.Context(), lists.Map(strings.Split(c.commands, ","), commandOfText), func(_ context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
			sent = append(sent, lists.Map(commands, func(command rueidis.Completed) string {
				defer clear(command.Commands()) // as rueidis does
				return strings.Join(command.Commands(), " ")
			}))
			if len(sent) > 1 {
				return slices.Repeat([]rueidis.RedisResult{resultOfText("ok")}, len(commands))
			}
			return lists.Map(strings.Split(c.results, ","), resultOfText)
		})
		if got := strings.Join(slices.Concat(sent[1:]...), ","); got != c.want {
			t.Errorf("%s: after %q to %q, it retries %q, want %q", c.client, c.results, c.commands, got, c.want)
		}
	}
}

func TestACopyKeepsItsFlagsAndSlot(t *testing.T) {
	b := modal{}.B()
	describe := func(c rueidis.Completed) string {
		return fmt.Sprint(c.Commands(), c.Slot(), c.IsReadOnly(), c.IsRetryable(), c.IsBlock(), c.IsPipe(), c.IsUnblockOnCancel())
	}
	for _, command := range []rueidis.Completed{
		b.Arbitrary("OBJECT", "ENCODING", "{user}1").ReadOnly().SetSlot("user").ToPipe(),
		b.Arbitrary("BLPOP", "queue", "0").Blocking().SetSlot("queue").ToRetryable().UnblockOnCancel(),
		b.Arbitrary("SCAN", "0").ReadOnly().SetSlot("no argument"),
	} {
		if got, want := describe(save(command).build(b)), describe(command); got != want {
			t.Errorf("the copy is %s, want %s", got, want)
		}
	}
}

func TestDefaultDelaysAreThoseOfRueidis(t *testing.T) {
	p := newPolicy(rueidis.ClientModeStandalone)
	for attempts := 1; attempts < 100; attempts++ {
		base := time.Microsecond << min(attempts, 20)
		if delay := p.delay(attempts, savedCommand{}, resultOfText("EOF")); delay < min(base, time.Second) || delay > min(2*base, time.Second) {
			t.Errorf("%v after %d attempts", delay, attempts)
		}
	}
}

func TestARedactedReplyIsARedisError(t *testing.T) {
	p := newPolicy(rueidis.ClientModeStandalone)
	secrets := p.pool.Secrets
	secrets.Add("sesame")
	for _, err := range []error{
		secrets.Redact(rueidismsg.Error("NOPERM sesame")),
		&dial.Error{Cause: reply.HandshakeError("NOPERM sesame")},
	} {
		if got, ok := rueidis.IsRedisErr(p.withRueidisError(rueidis.NewErrorResult(err)).Error()); !ok || got.Error() != "NOPERM ***" {
			t.Errorf("%T becomes %v", err, got)
		}
	}
}
