package touch

import (
	"context"
	"log/slog"

	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// buffersDisplaceData reports whether client buffers take a fifth of a nearly full server's memory, which is twice the
// recommended limit. Pushes pile up in those buffers when a node's process is paused. Redis then evicts keys, and each
// eviction adds another push.
func buffersDisplaceData(memory reply.Info) bool {
	limit := memory.Int("maxmemory")
	return limit > 0 && memory.Int("mem_clients_normal") >= limit/5 && memory.Int("used_memory") >= limit/10*9
}

func warnOfBuffers(ctx context.Context, s *servers.Server) {
	s.Send.Logger.LogAttrs(usercode.Advice(ctx), slog.LevelWarn,
		"nearcache: client buffers displace data in Redis, as the pushes for frozen nodes do: "+
			"set maxmemory-clients to 10%, or on Redis 6.2 a client-output-buffer-limit for normal clients",
		slog.String("server", s.Node.Address))
}
