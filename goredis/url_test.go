package goredis_test

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
)

// A destination is what both libraries must read from a URL alike.
type destination struct {
	Addresses, Primary, ClientName string
	User, Password                 string
	SentinelUser, SentinelPassword string
	Database                       int
	TLS, SkipVerify                bool
	DialTimeout, WriteTimeout      time.Duration
}

// goRedisDestination tries each of go-redis's three parsers.
func goRedisDestination(text string) (d destination, parser string) {
	if o, err := redis.ParseURL(text); err == nil {
		return destination{
			Addresses: o.Addr, ClientName: o.ClientName, User: o.Username, Password: o.Password, Database: o.DB,
			TLS: o.TLSConfig != nil, SkipVerify: o.TLSConfig != nil && o.TLSConfig.InsecureSkipVerify,
			DialTimeout: o.DialTimeout, WriteTimeout: o.WriteTimeout,
		}, "single"
	}
	if o, err := redis.ParseFailoverURL(text); err == nil && o.MasterName != "" {
		return destination{
			Addresses: strings.Join(o.SentinelAddrs, " "), Primary: o.MasterName, ClientName: o.ClientName,
			User: o.Username, Password: o.Password, SentinelUser: o.SentinelUsername, SentinelPassword: o.SentinelPassword,
			Database: o.DB, TLS: o.TLSConfig != nil, SkipVerify: o.TLSConfig != nil && o.TLSConfig.InsecureSkipVerify,
			DialTimeout: o.DialTimeout, WriteTimeout: o.WriteTimeout,
		}, "failover"
	}
	if u, _ := url.Parse(text); strings.Trim(u.Path, "/0") != "" {
		return d, "" // a cluster has only database 0, and go-redis ignores the path
	}
	if o, err := redis.ParseClusterURL(text); err == nil {
		return destination{
			Addresses: strings.Join(o.Addrs, " "), ClientName: o.ClientName, User: o.Username, Password: o.Password,
			TLS: o.TLSConfig != nil, SkipVerify: o.TLSConfig != nil && o.TLSConfig.InsecureSkipVerify,
			DialTimeout: o.DialTimeout, WriteTimeout: o.WriteTimeout,
		}, "cluster"
	}
	return d, ""
}

func destinationOf(options nearcache.Options) destination {
	r := options.Redis
	return destination{
		Addresses: strings.Join(r.InitAddress, " "), Primary: r.Sentinel.MasterSet, ClientName: r.ClientName,
		User: r.Username, Password: r.Password, SentinelUser: r.Sentinel.Username, SentinelPassword: r.Sentinel.Password,
		Database: r.SelectDB, TLS: r.TLSConfig != nil, SkipVerify: r.TLSConfig != nil && r.TLSConfig.InsecureSkipVerify,
		DialTimeout: r.Dialer.Timeout, WriteTimeout: r.ConnWriteTimeout,
	}
}

// generateURL leaves out the forms that ParseURL documents as different, such as a name without a colon before the @.
func generateURL(random *rand.Rand) string {
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	durations := []string{"", "3", "+3", "007", "0", "-1", "250ms", "1.5s", "1m"}
	parameters := []string{
		"db=" + pick("", "0", "4"), "client_name=" + pick("", "shop", "shop@host-1", "a%20b"),
		"dial_timeout=" + pick(durations...), "write_timeout=" + pick(durations...),
		"skip_verify=" + pick("true", "false", "1", "0"), "addr=" + pick("b:2", "[::2]:7000"),
		"master_name=main", "master_name=main&username=ada@example.com&password=" + pick("pw", "p@w", "p%26w"),
		pick("read_timeout", "pool_timeout", "idle_timeout", "conn_max_idle_time", "conn_max_lifetime", "max_conn_age",
			"conn_max_lifetime_jitter", "min_retry_backoff", "max_retry_backoff", "dialer_retry_timeout",
			"route_by_latency_tolerance") + "=" + pick(durations...),
		pick("protocol", "max_retries", "max_redirects", "dialer_retries", "pool_size", "min_idle_conns",
			"max_idle_conns", "max_active_conns", "max_concurrent_dials", "pipeline_pool_size", "failing_timeout_seconds",
			"pipeline_read_buffer_size", "pipeline_write_buffer_size", "identitySuffix") + "=" + pick("", "-1", "2", "3"),
		pick("pool_fifo", "read_only", "route_by_latency", "route_randomly", "replica_only", "unstable_resp3",
			"use_disconnected_replicas", "context_timeout_enabled", "disableIdentity") + "=" + pick("", "true", "0"),
	}
	random.Shuffle(len(parameters), func(i, j int) { parameters[i], parameters[j] = parameters[j], parameters[i] })
	query := pick("?", "?&") + strings.Join(parameters[:random.IntN(4)], "&") + pick("", "", "#comment")
	credentials := pick("", "", ":pw@", "ada:pw@", "ada:@", "ada:p%2Fw@", ":p@w@", ":@")
	if random.IntN(8) == 0 {
		return pick("unix:", "unix://"+credentials) + pick("/run/redis.sock", "/run/redis@1.sock") + query
	}
	host := pick("", "cache", "Cache.example.", "10.0.0.7", "[::1]", "[fe80::1%25eth0]", "my_cache") + pick("", ":", ":6380")
	path := pick("", "", "/", "/0", "/3", "/3/", "//3", "//", "/03")
	return pick("redis", "rediss", "REDIS") + "://" + credentials + host + path + query
}

func TestParseURLAgreesWithGoRedis(t *testing.T) {
	defer slog.SetLogLoggerLevel(slog.SetLogLoggerLevel(slog.LevelError)) // ignored parameters are logged
	random, compared := rand.New(rand.NewPCG(1, 2)), make(map[string]int)
	var differences []string
	for range 20_000 {
		text := generateURL(random)
		want, parser := goRedisDestination(text)
		if parser == "" {
			continue
		}
		compared[parser]++
		want.DialTimeout, want.WriteTimeout = max(want.DialTimeout, 0), max(want.WriteTimeout, 0) // 0 is our default
		options, err := nearcache.ParseURL(text)
		refusesNoTimeout := func(name string) bool {
			return strings.Contains(text, name+"=-1") && err != nil && strings.Contains(err.Error(), name)
		}
		if refusesNoTimeout("dial_timeout") || refusesNoTimeout("write_timeout") {
			continue
		}
		if got := destinationOf(options); err != nil || got != want {
			differences = append(differences, fmt.Sprintf("%s: %v\n got %+v\nwant %+v", text, err, got, want))
		}
	}
	if len(differences) > 0 {
		t.Errorf("%d URLs differ:\n%s", len(differences), strings.Join(differences[:min(5, len(differences))], "\n"))
	}
	if min(compared["single"], compared["failover"], compared["cluster"]) < 500 {
		t.Errorf("too few URLs were compared: %v", compared)
	}
}
