package rueidisclient

import (
	"context"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/dropin"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/wire/rueidismsg"
	"github.com/go-nearcache/nearcache/localcache"
)

// breaking is a rueidis.Client whose connection breaks after the first reply, once.
type breaking struct {
	rueidis.Client
	sent []string
}

func (*breaking) B() (builder rueidis.Builder) { return builder }
func (*breaking) Mode() rueidis.ClientMode     { return rueidis.ClientModeStandalone }

func (b *breaking) DoMulti(_ context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	results := make([]rueidis.RedisResult, len(commands))
	whole := len(b.sent) > 0
	for i, command := range commands {
		b.sent = append(b.sent, strings.Join(command.Commands(), " "))
		if results[i] = rueidis.NewResult(rueidismsg.Null(), nil); i > 0 && !whole {
			results[i] = rueidis.NewErrorResult(io.ErrUnexpectedEOF)
		}
	}
	return results
}

// After a lost connection, only the unanswered reads of a pipeline are sent again.
func TestRueidisSendsAgainWhatWasNotAnswered(t *testing.T) {
	var builder rueidis.Builder
	redis := &breaking{}
	local, err := localcache.New(localcache.Options{MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	var unusedCaches struct{ l2.Caches }
	config := dropin.Config{Remote: l2.New(l2.Config{Caches: unusedCaches}), Servers: new(servers.Pool)}
	config.Servers.Local = local
	client := &Client{config: Config{Config: config}, replies: dropin.New(config), servers: config.Servers}
	through := client.passThroughTo(redis)
	results := through.DoMulti(t.Context(),
		builder.Arbitrary("GET", "a").ReadOnly(), builder.Arbitrary("GET", "b").ReadOnly(), builder.Arbitrary("GET", "c").ReadOnly())
	for i, result := range results {
		if !rueidis.IsRedisNil(result.Error()) {
			t.Errorf("reply %d: %v", i, result.Error())
		}
	}
	if want := []string{"GET a", "GET b", "GET c", "GET b", "GET c"}; !slices.Equal(redis.sent, want) {
		t.Errorf("sent %q, want %q", redis.sent, want)
	}
}
