package nearcache

import (
	"context"
	"strings"

	"github.com/go-nearcache/nearcache/internal/cache/audit"
	"github.com/go-nearcache/nearcache/internal/cache/failsafe"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/refresh"
	"github.com/go-nearcache/nearcache/internal/cache/tags"
	"github.com/go-nearcache/nearcache/internal/heapsize"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// attach creates the features that the config asks for.
func (m *member) attach(client *client, config erasedConfig, role tagRole) {
	m.feed.keys = m.Keys
	m.feed.node = m.Node
	m.feed.switches = &m.Switches
	m.feed.itemPrefix = m.Keys.Prefix
	m.feed.ofTags = role.generations
	m.tagChanged = role.tagChanged
	if role.items != nil {
		m.feed.itemPrefix = strings.TrimSuffix(m.Keys.Prefix, itemsPrefix)
		m.entry.ItemKey = m.feed.itemKey
		m.entry.Translate = role.items.index.Translate
		m.entry.Locations = role.items.index
	}
	m.Events = &m.feed
	m.Registry = role.registry
	if !role.generations {
		m.Missed = m.noteMiss
	}
	if config.RequestScoped {
		m.Contexts.ScopeToCalls()
	}
	if config.DetachedRefresh {
		m.Contexts.Detach(&refresh.Advisor{Logger: m.Node.Logger, Cache: config.Name})
	}
	if config.SourceLag > 0 {
		m.entry.LagTTL = config.SourceLag + m.LeaseTTL()
	}
	if config.FailSafe.MaxAge > 0 {
		var keyTracking *failsafe.KeyTracking
		if m.Node.Servers.Capabilities().RegistersKeys {
			keyTracking = &failsafe.KeyTracking{
				Node:    m.Node,
				Prefix:  m.Keys.Prefix,
				Spawn:   m.Lifetime.Go,
				Explain: m.Reject,
			}
		}
		m.lastGood = failsafe.New(m.Node.Local, failsafe.Config{
			Cache:         config.Name,
			MaxAge:        config.FailSafe.MaxAge,
			RetryAfter:    config.FailSafe.RetryAfter,
			SourceLag:     config.SourceLag,
			KeyTracking:   keyTracking,
			VariableBytes: heapsize.New(config.valueType).Variable(),
			DeletedSince: func(ctx context.Context, keys []string, since []localcache.Instant) []bool {
				return m.Node.Pushes.DeletedSince(ctx, m.Keys.Prefix, keys, since)
			},
		})
		m.FailSafe = m.lastGood
		m.entry.GoneTTL = config.FailSafe.MaxAge + config.LocalTTL
	}
	if config.RefreshAhead > 0 {
		m.Origins = m.Node.Origins
	}
	if config.RefreshAhead > 0 || config.StaleWhileRevalidate > 0 {
		m.Refresher = &refresh.Ahead{
			Spawn:    m.Lifetime.Go,
			Refresh:  m.Refresh,
			Loads:    true,
			Batches:  m.LoadMany != nil,
			Refused:  &m.refused,
			Advisor:  refresh.Advisor{Logger: m.Node.Logger, Cache: config.Name},
			Detached: config.DetachedRefresh,
		}
	} else if role.generations && !m.Node.NoRedis {
		m.Expiry.RefreshAhead = tags.GenerationRenewal
		m.Extends = true
		if m.Node.Servers.Capabilities().RegistersKeys {
			m.Expiry.RefreshAhead = tags.RegisteredRenewal
		}
		m.Refresher = &refresh.Ahead{
			Spawn:    m.Lifetime.Go,
			Refresh:  m.Extend,
			Batches:  true,
			Detached: true,
			Refused:  &m.refused,
		}
	}
	if client.verifier != nil {
		m.Samplers = append(m.Samplers, &audit.Verify{
			Verifier: client.verifier,
			Reads:    m.Pipeline,
			Counts:   &m.verified,
		})
	}
	if m.shadows = config.Shadow.SampleRate > 0; m.shadows {
		m.Samplers = append(m.Samplers, audit.NewShadow(audit.Options(config.Shadow), m.Pipeline, &m.shadowed))
	}
	if config.RefreshInvalidated > 0 {
		m.hot = &refresh.Hot{
			Spawn:     m.Lifetime.Go,
			Read:      m.reread,
			Loads:     m.Loads(),
			Batches:   m.LoadMany != nil,
			PerSecond: config.RefreshInvalidated,
			Keys:      client.hotKeys,
			Refused:   &m.refused,
			Readers:   reqctx.Readers{Keys: &m.Contexts},
			Advisor:   refresh.Advisor{Logger: m.Node.Logger, Cache: config.Name},
		}
		m.Samplers = append(m.Samplers, m.hot)
	}
	m.Set(readthrough.Sampled, len(m.Samplers) > 0 || m.Node.OnModified != nil)
}

// reread reads invalidated hot keys back into L1 in the background, for Config.RefreshInvalidated. It ignores errors,
// because the next reader of the key tries again.
func (m *member) reread(
	ctx context.Context, keys []string, origin reqctx.Origin, mode readthrough.RereadMode,
) (unstorable map[string]bool) {
	if m.Flags()&readthrough.Bypass != 0 {
		return nil
	}
	if m.tagged != nil {
		keys = m.tagged.index.Current(ctx, keys)
	}
	m.rereads.Add(uint64(len(keys)))
	return m.Reread(ctx, keys, origin, mode)
}
