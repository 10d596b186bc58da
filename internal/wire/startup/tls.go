package startup

import (
	"context"
	"crypto/tls"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/tracking"
)

// probeTimeout limits the whole search for a TLS mismatch. A start beside a frozen server takes that much longer.
const probeTimeout = time.Second

// tlsMismatch returns an error if only one side of the failed connection uses TLS. The server then hangs up or never
// answers, which looks like an outage. So tlsMismatch dials both with and without TLS, and sends no credentials.
func tlsMismatch(ctx context.Context, c *Options, failure error) error {
	if c.CustomDial || serverReplied(failure) {
		return nil
	}
	field, config, addresses := "Redis.TLSConfig", c.Redis.TLSConfig, c.Redis.InitAddress
	if failed := linkErrors(failure); len(failed) > 0 {
		addresses = lists.Map(failed, func(e *tracking.LinkError) string { return e.Address })
	} else if c.Redis.Sentinel.MasterSet != "" {
		field, config = "Redis.Sentinel.TLSConfig", c.Redis.Sentinel.TLSConfig
	}
	configured, other := speaksPlaintext, speaksTLS
	if config != nil {
		configured, other = speaksTLS, speaksPlaintext
	}

	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	mismatched := make([]bool, len(addresses))
	var probes sync.WaitGroup
	for i, address := range addresses {
		option := rueidis.ClientOption{InitAddress: []string{address}, Dialer: c.Redis.Dialer}
		option.Dialer.Timeout = 0 // ctx limits the probe
		probes.Go(func() { mismatched[i] = speaksOnly(ctx, option, other, configured) })
	}
	probes.Wait()

	for i, address := range addresses {
		switch {
		case mismatched[i] && config == nil:
			return errs.Option(field, "nil", "must be set, because "+address+" speaks only TLS: nearcache.ParseURL sets it for rediss://")
		case mismatched[i]:
			return errs.Option(field, "set", "must be nil, because "+address+" does not speak TLS: in a URL, write redis:// in place of rediss://")
		}
	}
	return nil
}

// serverReplied reports whether a failure comes from a Redis reply, which shows that both sides agree on TLS.
func serverReplied(failure error) bool {
	_, wrongRole := errors.AsType[reply.RoleError](failure)
	return wrongRole || reply.Classify(failure) != reply.None || errors.Is(failure, topology.ErrNotSentinel)
}

// A probe reports whether a server speaks one protocol: TLS or plaintext.
type probe func(context.Context, rueidis.ClientOption) bool

// speaksOnly reports whether a server speaks the protocol one, but not the other. The probes run side by side, because
// a server may leave either unanswered. The first result that rules a mismatch out ends both.
func speaksOnly(ctx context.Context, server rueidis.ClientOption, one, other probe) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	speaksOther := make(chan bool, 1)
	go func() {
		speaks := other(ctx, server)
		if speaks {
			cancel()
		}
		speaksOther <- speaks
	}()
	speaksOne := one(ctx, server)
	if !speaksOne {
		cancel()
	}
	return !<-speaksOther && speaksOne
}

// speaksTLS reports whether the server presents a certificate, and then answers or hangs up. A certificate alone is not
// enough: a proxy may accept both protocols on one port, and pass on the silence of a frozen Redis.
func speaksTLS(ctx context.Context, server rueidis.ClientOption) bool {
	var presented atomic.Bool
	server.TLSConfig = &tls.Config{
		InsecureSkipVerify: true, // the probe sends no secret, and uses nothing of the reply
		VerifyConnection: func(tls.ConnectionState) error {
			presented.Store(true)
			return nil
		},
	}
	_, _ = dial.Identify(ctx, dial.Bound(server))
	return presented.Load() && ctx.Err() == nil
}

func speaksPlaintext(ctx context.Context, server rueidis.ClientOption) bool {
	_, err := dial.Identify(ctx, dial.Bound(server))
	return err == nil || reply.Classify(err) != reply.None
}
