package topology_test

import (
	"slices"
	"strings"
	"testing"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/tracking"
)

// The expiry of a probe's key would be a push to every node, a second after Open.
func TestProbeLeavesNoKey(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		proxy := StartProxy(t, server)
		client := Open(t, OptionsAt(proxy.Addr()))
		probes := proxy.Requests(func(r Request) bool { return r.Is("EVAL") && strings.Contains(r.Args[3], "nearcache:probe:") })
		if len(probes) != 1 {
			t.Fatalf("the probes are %v", probes)
		}
		if _, ok := Stored(t, server, probes[0].Args[3]); ok {
			t.Error("the key of the probe outlives Open")
		}
		Fence(t, client)
		if n := client.Stats().Local.Invalidations.Tracking; n.Evicted+n.Absent > 0 {
			t.Errorf("the probe counts as an invalidation: %+v", n)
		}
	})
}

// Other clients can run between the commands of a pipeline, but not inside a script or a transaction.
func TestProbeIsInvisibleUnderEveryACL(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	for _, test := range []struct {
		denied  string // by the ACL
		unknown string // to the proxy
		atomic  bool
	}{
		{atomic: true},
		{denied: "-multi -exec", atomic: true},
		{denied: "-@scripting", atomic: true},
		{unknown: "EVAL", atomic: true},
		{denied: "-eval -multi -exec"},
		{denied: "-eval -multi"},
		{denied: "-eval -exec"},
		{denied: "-eval -del"},
		{denied: "-del"},
	} {
		t.Run(test.denied+test.unknown, func(t *testing.T) {
			server.Do(t, slices.Concat([]string{"ACL", "SETUSER", "node", "reset", "on", ">secret", "~" + Prefix + "*", "+@all"}, strings.Fields(test.denied))...)
			proxy := StartProxy(t, server)
			proxy.SetIntercept(func(args []string) ([]string, bool) {
				if args[0] == test.unknown {
					return []string{"UNKNOWN"}, true
				}
				if args[0] == "SET" && test.atomic {
					args = args[:3] // without the TTL, which would hide a key that is left
				}
				return args, true
			})
			options := OptionsFor(proxy)
			options.Redis.Username, options.Redis.Password = "node", "secret"
			var logs Logs
			options.Logger = logs.Logger()
			Open(t, options)
			if strings.Contains(logs.String(), "not verified") {
				t.Errorf("Open did not prove tracking: %s", logs.String())
			}
			options.Redis.Dialer.Timeout = Slow
			Check(t, tracking.Probe(t.Context(), options.Redis, Prefix))
			if test.atomic {
				writes := proxy.Requests(func(r Request) bool { return r.Is("MULTI") || r.Is("SET") })
				for i, r := range writes {
					if r.Is("SET") && (i == 0 || !writes[i-1].Is("MULTI")) {
						t.Errorf("%q is outside a transaction", r.Args)
					}
				}
				wantEmpty(t, server)
			}
			Eventually(t, "no key is left", func() bool { return CountKeys(t, server) == 0 })
		})
	}
}

func wantEmpty(t *testing.T, server Redis) {
	t.Helper()
	if keys, err := server.Command(t.Context(), "DBSIZE").AsInt64(); keys > 0 || err != nil {
		t.Errorf("%d keys are left (%v)", keys, err)
	}
}

// The key of a probe must be in a slot of the primary that is probed, also inside a transaction.
func TestProbeIsInvisibleInACluster(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	for _, right := range []string{"+eval", "-eval"} {
		for _, primary := range cluster.Nodes() {
			primary.Do(t, "ACL", "SETUSER", "default", right)
		}
		var logs Logs
		options := OptionsFor(cluster.Nodes()[0])
		options.Logger = logs.Logger()
		Open(t, options)
		for _, primary := range cluster.Nodes() {
			wantEmpty(t, primary)
		}
		if strings.Contains(logs.String(), "not verified") {
			t.Errorf("%s: Open did not prove tracking: %s", right, logs.String())
		}
	}

	// With a hash tag, only one primary has keys under the prefix. That is healthy, and so no warning.
	var logs Logs
	options := OptionsFor(cluster.Nodes()[0])
	options.Prefixes, options.Logger = []string{"{app}:"}, logs.Logger()
	Open(t, options)
	if log := logs.String(); !strings.Contains(log, "not verified") || strings.Contains(log, "level=WARN") {
		t.Errorf("with a hash tag: %s", log)
	}
}
