//go:build full

package incidents

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/mirror"
)

// An incident is something that happens to a fleet.
type incident struct {
	name string

	// cause is a word of what is wrong. Whoever reads the alert has to find it there, and again where the alert sends them.
	cause string

	// begin makes it happen, and may go on until ctx ends.
	begin func(ctx context.Context, f *fleet) error

	// look does what the alert says if the log has no line: it returns what is seen then. Default: the nodes' logs and Health.
	look func(ctx context.Context, f *fleet) string

	// inSeconds is for incidents that are told by how many seconds something takes: their time goes no faster than clocks do.
	inSeconds bool

	redis    redistest.Config
	tracking nearcache.TrackingPolicy
	shadow   nearcache.Shadow
	failSafe nearcache.FailSafe
	timeout  time.Duration // Options.RemoteTimeout
}

var incidents = []incident{
	{
		name:  "Redis is full and evicts nothing",
		cause: "OOM",
		redis: redistest.Config{Settings: []string{"maxmemory 20mb", "maxmemory-policy noeviction"}},
		begin: command("SETRANGE", "somebody:export", "30000000", "x"),
	},
	{
		name:  "the ACL forbids writes",
		cause: "NOPERM",
		begin: command("ACL", "SETUSER", "default", "-@write"),
	},
	{
		name:      "the password is changed",
		cause:     "WRONGPASS",
		inSeconds: true,
		redis:     redistest.Config{Password: "old"},
		begin: func(ctx context.Context, f *fleet) error {
			if err := f.redis.Command(ctx, "ACL", "SETUSER", "default", "resetpass", ">new").Error(); err != nil {
				return err
			}
			return f.redis.Command(ctx, "CLIENT", "KILL", "USER", "default").Error()
		},
	},
	{
		name:  "connections are killed repeatedly",
		cause: "EOF",
		begin: func(ctx context.Context, f *fleet) (err error) {
			every(ctx, 500*time.Millisecond, func() {
				if killed := f.redis.Command(ctx, "CLIENT", "KILL", "TYPE", "normal").Error(); killed != nil && ctx.Err() == nil {
					err = killed
				}
			})
			return err
		},
	},
	{
		name:   "a writer does not invalidate",
		cause:  "writer",
		shadow: nearcache.Shadow{SampleRate: 0.2},
		begin: func(ctx context.Context, f *fleet) error {
			for i := 0; ctx.Err() == nil; i++ {
				f.database.change(fmt.Sprint(i % items))
				pause(ctx, 20*time.Millisecond)
			}
			return nil
		},
	},
	{
		name:  "another program stores what does not decode",
		cause: "does not decode",
		begin: func(ctx context.Context, f *fleet) error {
			client, err := rueidis.NewClient(f.redis.ClientOption())
			if err != nil {
				return err
			}
			defer client.Close()
			for i := 0; ctx.Err() == nil; i++ {
				client.Do(ctx, client.B().Set().Key(fmt.Sprintf("%sitem:%d", prefix, i%items)).Value("<item/>").Ex(ttl).Build())
				pause(ctx, 100*time.Millisecond)
			}
			return nil
		},
	},
	{
		name:  "a cache reads under a prefix that nobody writes",
		cause: "prefix",
		begin: func(ctx context.Context, f *fleet) error {
			const written, read = prefix + "price:", prefix + "prices:"
			mset := []string{"MSET"} // one command, because the alert's time is already running
			for i := range items {
				mset = append(mset, fmt.Sprint(written, i), `"1 EUR"`)
			}
			if err := f.redis.Command(ctx, mset...).Error(); err != nil {
				return err
			}
			prices, err := nearcache.New(f.nodes[0].client, nearcache.Config[string]{Name: "prices", Prefix: read, TTL: nearcache.DefaultTTL})
			if err != nil {
				return err
			}
			for i := 0; ctx.Err() == nil; i++ {
				_, _ = prices.Get(ctx, fmt.Sprint(i%items))
				pause(ctx, 20*time.Millisecond)
			}
			return nil
		},
		look: func(ctx context.Context, f *fleet) string {
			keys, err := f.redis.Command(ctx, "KEYS", prefix+"prices:*").AsStrSlice()
			if err != nil || len(keys) > 0 {
				return fmt.Sprint(keys, err)
			}
			return "no key has the prefix"
		},
	},
	{
		name:  "the database is down",
		cause: "*url.Error",
		begin: func(_ context.Context, f *fleet) error {
			f.database.stop()
			return nil
		},
		look: func(ctx context.Context, f *fleet) string {
			_, err := f.nodes[0].items.Get(ctx, strconv.Itoa(items))
			cause, _ := errors.AsType[*url.Error](err)
			return fmt.Sprintf("%T: %v", cause, err)
		},
	},
	{
		name:     "the database is down behind fail-safe",
		cause:    "a loader failed",
		failSafe: nearcache.FailSafe{MaxAge: time.Hour},
		begin: func(_ context.Context, f *fleet) error {
			f.database.stop()
			return nil
		},
	},
	{
		name:     "the database is slow behind fail-safe",
		cause:    "SoftTimeout",
		failSafe: nearcache.FailSafe{MaxAge: time.Hour, SoftTimeout: 200 * time.Millisecond},
		begin: func(_ context.Context, f *fleet) error {
			f.database.latency.Store(int64(300 * time.Millisecond))
			return nil
		},
		look: func(ctx context.Context, f *fleet) string {
			return fmt.Sprint(f.nodes[0].items.Explain(ctx, "0"), f.nodes[1].items.Explain(ctx, "0"))
		},
	},
	{
		name:      "a mirror outgrows its limit",
		cause:     "MaxBytes",
		inSeconds: true,
		begin: func(ctx context.Context, f *fleet) error {
			config := mirror.Config[string]{Name: "flags", Prefix: prefix + "flag:", Codec: nearcache.String(), MaxBytes: 1 << 20}
			if _, err := mirror.New(ctx, f.nodes[0].client, config); err != nil {
				return err
			}
			return f.redis.Command(ctx, "SETRANGE", prefix+"flag:large", "2000000", "x").Error()
		},
	},
	{
		name:      "Redis takes no writes for a while",
		cause:     "client|pause",
		inSeconds: true,
		begin:     command("CLIENT", "PAUSE", "3600000", "WRITE"),
		look:      answer("INFO", "commandstats"),
	},
	{
		name:  "somebody flushes Redis",
		cause: "cmd=flushall",
		begin: func(ctx context.Context, f *fleet) error {
			option := f.redis.ClientOption()
			option.Dialer.KeepAlive = time.Hour // a person at redis-cli sends no PING
			shell, err := rueidis.NewClient(option)
			if err != nil {
				return err
			}
			defer shell.Close()
			err = shell.Do(ctx, shell.B().Flushall().Build()).Error()
			<-ctx.Done()
			return err
		},
		look: answer("CLIENT", "LIST"),
	},
	{
		name:     "the ACL forbids CLIENT TRACKING",
		cause:    "NOPERM",
		tracking: nearcache.Degrade,
		begin: func(ctx context.Context, f *fleet) error {
			if err := f.redis.Command(ctx, "ACL", "SETUSER", "default", "-client|tracking").Error(); err != nil {
				return err
			}
			return f.redis.Command(ctx, "CLIENT", "KILL", "USER", "default").Error()
		},
	},
	{
		name:      "Redis hangs",
		cause:     "no reply",
		inSeconds: true,
		begin:     func(_ context.Context, f *fleet) error { return f.redis.Pause() },
	},
}

// command is an incident that one command makes.
func command(args ...string) func(context.Context, *fleet) error {
	return func(ctx context.Context, f *fleet) error { return f.redis.Command(ctx, args...).Error() }
}

// answer is what Redis says to whoever follows the text of an alert.
func answer(args ...string) func(context.Context, *fleet) string {
	return func(ctx context.Context, f *fleet) string {
		text, err := f.redis.Command(ctx, args...).ToString()
		return fmt.Sprint(text, err)
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
