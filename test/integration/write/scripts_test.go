package write_test

import (
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A server can lack scripts without an ACL: Garnet does by default, and Redis after rename-command.
func TestIdleNodeSendsNoScriptsToAServerWithoutThem(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.Server.Disable("EVAL", "EVALSHA")
		proxy := StartProxy(t, server)
		cache := NewCache(t, Open(t, OptionsFor(proxy)), nearcache.Config[string]{Load: Always("v"), LoadTimeout: time.Second})
		for _, key := range Numbered("k", 20) {
			Want(t, cache, key, "v")
			time.Sleep(time.Second)
		}
		time.Sleep(10 * time.Second) // every lease has expired
		before := proxy.Count("EVAL")
		time.Sleep(10 * time.Second)
		if sent := proxy.Count("EVAL") - before; before == 0 || sent > 0 {
			t.Errorf("the node sent %d scripts while it read, and %d while it was idle", before, sent)
		}
	})
}

// failScripts makes the proxy answer every script with an error reply.
func failScripts(proxy *Proxy, text string) {
	proxy.SetIntercept(func(args []string) ([]string, bool) {
		if strings.HasPrefix(args[0], "EVAL") {
			return []string{"EVAL", "return redis.error_reply(ARGV[1])", "0", text}, true
		}
		return args, true
	})
}

func TestLeaseRemovalEndsOnlyAfterALastingRefusal(t *testing.T) {
	t.Parallel()
	server := StartRedis(t)
	loadWithFailingScripts := func(t *testing.T, key, text string) (*Proxy, *nearcache.Client) {
		proxy := StartProxy(t, server)
		client := Open(t, OptionsFor(proxy))
		failScripts(proxy, text)
		Want(t, NewCache(t, client, nearcache.Config[string]{Load: Always("v"), LoadTimeout: Endless}), key, "v")
		return proxy, client
	}
	t.Run("Garnet without Lua", func(t *testing.T) {
		proxy, client := loadWithFailingScripts(t, "garnet", "ERR This instance has Lua scripting support disabled")
		Eventually(t, "the node tries the removal and gives it up", func() bool {
			tried := proxy.Requests(func(r Request) bool { return r.Is("EVAL") && r.Args[3] == Prefix+"garnet" })
			return len(tried) > 0 && extension.NodeOf(client).Remote.Undelivered.Waiting.Load() == 0
		})
	})
	t.Run("a server that is loading", func(t *testing.T) {
		proxy, _ := loadWithFailingScripts(t, "loading", "LOADING Redis is loading the dataset in memory")
		Eventually(t, "the node repeats the removal", func() bool { return proxy.Count("EVAL") > 5 })
		proxy.SetIntercept(nil)
		Eventually(t, "the lease is removed", func() bool {
			_, held := Stored(t, server, Prefix+"loading")
			return !held
		})
	})
}
