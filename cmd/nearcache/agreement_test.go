package main

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// useAsAService opens a client for a URL, writes and reads, and returns the first error.
func useAsAService(t *testing.T, url string, authority *redistest.Authority) error {
	t.Helper()
	options, err := nearcache.ParseURL(url)
	check(t, err)
	if options.Redis.TLSConfig != nil {
		options.Redis.TLSConfig.RootCAs = authority.Pool()
	}
	options.Prefixes, options.RemoteTimeout = []string{"user:"}, time.Minute
	client, err := nearcache.Open(bounded(t), options)
	if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond) // a refused write stays pending
		defer cancel()
		_ = client.Close(ctx)
	}()
	cache, err := nearcache.New(client, nearcache.Config[string]{Name: "users", Prefix: "user:", TTL: nearcache.DefaultTTL})
	check(t, err)
	if err := cache.Set(t.Context(), "1", "Ada"); err != nil {
		return err
	}
	_, err = cache.Get(t.Context(), "1")
	return err
}

func TestDoctorAgreesWithOpen(t *testing.T) {
	t.Parallel()
	authority, err := redistest.NewAuthority()
	check(t, err)
	authorityFile := t.TempDir() + "/ca.pem"
	check(t, os.WriteFile(authorityFile, authority.PEM(), 0o600))
	with := func(settings ...string) string {
		return redistest.Start(t, redistest.Config{Settings: settings}).Addr()
	}
	plain := redistest.Start(t, redistest.Config{TLS: &redistest.TLSConfig{Authority: authority}, Users: []string{
		"narrow on >pw ~* +@all -select", "blind on >pw ~* +@all -client|tracking", "reader on >pw ~* +@all -set", "writer on >pw ~* +@all -get -mget", "stranger on >pw ~other:* +@all",
	}})
	mutual := redistest.Start(t, redistest.Config{TLS: &redistest.TLSConfig{Authority: authority, Mutual: true}})
	sentinel := redistest.StartSentinel(t, redistest.SentinelConfig{}).Sentinels[0].Addr()
	locked := with("requirepass hunter2")
	for name, test := range map[string]struct {
		url            string
		doctor, client string // what each says; empty if the server is usable
	}{
		"a good server":                {url: "redis://" + plain.Addr() + "/3"},
		"TLS":                          {url: "rediss://" + plain.TLSAddr()},
		"a pasted URL":                 {url: " REDIS://hunter2@" + locked + "\n"},
		"sentinels":                    {url: "redis://" + sentinel + "?master_set=" + redistest.SentinelMaster},
		"without optional commands":    {url: "redis://" + with(`rename-command TOUCH ""`, `rename-command TYPE ""`, `rename-command CONFIG ""`)},
		"nobody listens":               {"redis://" + ports.ForTest(t).Addr(), "refused", "refused"},
		"a wrong password":             {"redis://wrong-one@" + locked, "WRONGPASS", "WRONGPASS"},
		"an unknown database":          {"redis://" + plain.Addr() + "/99", "database number", "SelectDB"},
		"RESP2 in the URL":             {"redis://" + plain.Addr() + "?protocol=2", "RESP3", "RESP3"},
		"RESP2 only":                   {"redis://" + with(`rename-command HELLO ""`), "RESP3", "RESP3"},
		"no permission to track":       {"redis://blind:pw@" + plain.Addr(), "+client|tracking", "+client|tracking"},
		"no permission to write":       {"redis://reader:pw@" + plain.Addr(), "+set", "NOPERM"},
		"no permission to read":        {"redis://writer:pw@" + plain.Addr(), "+get", "Redis refuses the read"},
		"no permission for the prefix": {"redis://stranger:pw@" + plain.Addr(), "~user:*", "NOPERM"},
		"no permission to select":      {"redis://narrow:pw@" + plain.Addr() + "/1", "ACL SETUSER narrow +select", "NOPERM"},
		"TLS to a plaintext port":      {"rediss://" + plain.Addr() + "?dial_timeout=100ms", "redis://", "does not speak TLS"},
		"too few replicas":             {"redis://" + with("min-replicas-to-write 1"), "NOREPLICAS", "NOREPLICAS"},
		"out of memory":                {"redis://" + with("maxmemory 1"), "OOM", "OOM"},
		"a replica":                    {"redis://" + with("replicaof "+strings.Replace(ports.ForTest(t).Addr(), ":", " ", 1)), "it is a replica", "primary"},
		"a proxy that drops pushes":    {"redis://" + swallower(t, plain), "proxy", "proxy"},
		"a proxy that closes at HELLO": {"redis://" + redistest.StartName(t).Addr(), "proxy without RESP3", "proxy without RESP3"},
		"two standalone servers":       {"redis://" + plain.Addr() + "?addr=" + mutual.Addr(), "InitAddress", "InitAddress"},
		"a cluster without slots":      {"redis://" + with("cluster-enabled yes"), "--cluster create", "--cluster create"},
		"a sentinel as the primary":    {"redis://" + sentinel, "master_set", "master_set"},
		"a primary as the sentinel":    {"redis://" + plain.Addr() + "?master_set=main", "not a sentinel", "not a sentinel"},
		"an unknown master_set":        {"redis://" + sentinel + "?master_set=other", "no primary", "no primary"},
		"plaintext to a TLS port":      {"redis://" + plain.TLSAddr(), "rediss://", "rediss://"},
		"no client certificate":        {"rediss://" + mutual.TLSAddr(), "problem  connect", "nearcache: "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			arguments := []string{"doctor", test.url, "-prefix", "user:"}
			if strings.HasPrefix(test.url, "rediss") {
				arguments = append(arguments, "-cacert", authorityFile)
			}
			code, out, errors := called(t, bounded(t), nil, arguments...)
			err := useAsAService(t, test.url, authority)
			if want := map[bool]int{true: exitFine, false: exitProblem}[test.doctor == ""]; code != want || (err == nil) != (code == exitFine) {
				t.Fatalf("the service gets %v, and doctor exits with %d, want %d:\n%s%s", err, code, want, out, errors)
			}
			if err != nil {
				says(t, out, test.doctor)
				says(t, err.Error(), test.client)
			}
		})
	}
}
