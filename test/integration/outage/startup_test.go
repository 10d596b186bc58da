package outage_test

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/tracking"
)

// startSlotless starts a cluster node that owns no slots.
func startSlotless(t *testing.T) *redistest.Server {
	t.Helper()
	return redistest.Start(t, redistest.Config{Settings: []string{"cluster-enabled yes", "cluster-announce-ip 127.0.0.1"}})
}

func assignAllSlots(t *testing.T, server *redistest.Server) {
	t.Helper()
	command := []string{"CLUSTER", "ADDSLOTS"}
	for slot := range tracking.Slots {
		command = append(command, strconv.Itoa(slot))
	}
	server.Do(t, command...)
}

func TestStartBeforeTheClusterHasSlots(t *testing.T) {
	t.Parallel()
	server := startSlotless(t)
	client := Open(t, nearcache.Options{Redis: server.ClientOption(), Prefixes: []string{Prefix}, RemoteTimeout: Slow, StartWithoutRedis: true})
	Want(t, StringCache(t, client, loadedLate), "k", "loaded")
	assignAllSlots(t, server)
	AwaitReady(t, client)
}

func TestStartWithoutRedisFailsOnPermanentErrors(t *testing.T) {
	t.Parallel()
	authority, err := redistest.NewAuthority()
	Check(t, err)
	server := redistest.Start(t, redistest.Config{
		TLS:   &redistest.TLSConfig{Authority: authority},
		Users: []string{"x on >x ~* +@all", "narrow on >pass ~* +@all -select -client|no-evict"},
	})
	sentinels := redistest.StartSentinel(t, redistest.SentinelConfig{})
	cluster := startSlotless(t)
	assignAllSlots(t, cluster)
	web := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(web.Close)
	type option = rueidis.ClientOption
	watched := rueidis.SentinelOption{MasterSet: redistest.SentinelMaster}
	sentinel := sentinels.Sentinels[0].Addr()
	for name, test := range map[string]struct {
		address string
		redis   option
		remedy  string
	}{
		"an unknown database":                    {server.Addr(), option{SelectDB: 99}, "SelectDB"},
		"a password that occurs in the reply":    {server.Addr(), option{SelectDB: 99, Username: "x", Password: "x"}, "SelectDB"},
		"an unknown database behind sentinels":   {sentinel, option{SelectDB: 99, Sentinel: watched}, "SelectDB"},
		"a database in a cluster":                {cluster.Addr(), option{SelectDB: 99}, "SelectDB"},
		"a negative database":                    {server.Addr(), option{SelectDB: -1}, "SelectDB"},
		"no permission to select":                {server.Addr(), option{SelectDB: 1, Username: "narrow", Password: "pass"}, "ACL"},
		"a refused CLIENT command":               {server.Addr(), option{ClientNoEvict: true, Username: "narrow", Password: "pass"}, "CLIENT"},
		"an invalid client name":                 {server.Addr(), option{ClientName: "a b"}, "ClientName"},
		"a sentinel without MasterSet":           {sentinel, option{}, "MasterSet"},
		"MasterSet without a sentinel":           {server.Addr(), option{Sentinel: watched}, "not a sentinel"},
		"a wrong password for the sentinels":     {sentinel, option{Sentinel: rueidis.SentinelOption{MasterSet: watched.MasterSet, Username: "nobody", Password: "password"}}, "for sentinels"},
		"an untrusted certificate":               {server.TLSAddr(), option{TLSConfig: new(tls.Config)}, "RootCAs"},
		"plaintext to a TLS port":                {server.TLSAddr(), option{}, "Redis.TLSConfig is nil"},
		"plaintext to a TLS sentinel":            {server.TLSAddr(), option{TLSConfig: &tls.Config{RootCAs: authority.Pool()}, Sentinel: watched}, "Sentinel.TLSConfig is nil"},
		"TLS to a plaintext primary":             {sentinel, option{TLSConfig: new(tls.Config), Dialer: net.Dialer{Timeout: 100 * time.Millisecond}, Sentinel: watched}, "Redis.TLSConfig is set"},
		"a web server":                           {web.Listener.Addr().String(), option{}, "not Redis"},
		"a negative dial timeout":                {server.Addr(), option{Dialer: net.Dialer{Timeout: -1}}, "Dialer.Timeout"},
		"a negative refresh interval":            {cluster.Addr(), option{ClusterOption: rueidis.ClusterOption{ShardsRefreshInterval: -1}}, "ShardsRefreshInterval"},
		"a command queue that fits in no memory": {server.Addr(), option{RingScaleEachConn: 62}, "RingScaleEachConn"},
		"TLS to a plaintext port":                {server.Addr(), option{TLSConfig: new(tls.Config), Dialer: net.Dialer{Timeout: 100 * time.Millisecond}}, "does not speak TLS: in a URL, write redis://"},
	} {
		t.Run(name, func(t *testing.T) {
			test.redis.InitAddress = []string{test.address}
			options := nearcache.Options{Redis: test.redis, Prefixes: []string{Prefix}, RemoteTimeout: time.Minute, StartWithoutRedis: true}
			if needsProbe := strings.Contains(test.remedy, "TLS"); needsProbe {
				wantTLSMismatch(t, options, test.remedy)
			} else {
				Mentions(t, errorOfOpen(t, options), test.remedy)
			}
		})
	}
}

func TestStartWithoutRedisWaitsForTransientErrors(t *testing.T) {
	t.Parallel()
	full := redistest.Start(t, redistest.Config{})
	holder := full.Client(t)
	Check(t, holder.Do(t.Context(), holder.B().ConfigSet().ParameterValue().ParameterValue("maxclients", "1").Build()).Error())
	closed := []string{ports.ForTest(t).Addr()}
	for name, redis := range map[string]rueidis.ClientOption{
		"too many clients":           full.ClientOption(),
		"a proxy without a backend":  {InitAddress: []string{redistest.StartName(t).Addr()}},
		"a closed port with TLS":     {InitAddress: closed, TLSConfig: new(tls.Config)},
		"plaintext sentinels absent": {InitAddress: closed, TLSConfig: new(tls.Config), Sentinel: rueidis.SentinelOption{MasterSet: "main"}},
		"two nodes without slots":    {InitAddress: []string{startSlotless(t).Addr(), closed[0]}},
	} {
		t.Run(name, func(t *testing.T) {
			client := Open(t, nearcache.Options{Redis: redis, Prefixes: []string{Prefix}, RemoteTimeout: Slow, StartWithoutRedis: true})
			Want(t, StringCache(t, client, loadedLate), "k", "loaded")
		})
	}
}
