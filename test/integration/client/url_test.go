package client_test

import (
	"fmt"
	"io"
	"log"
	"log/slog"
	"strings"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestParseURL(t *testing.T) {
	t.Parallel()
	for url, want := range map[string]string{ // addresses, user, password, database, TLS, TLS of the sentinels
		"redis://cache":                                         `[cache:6379] "" "" 0 false false`,
		" \tredis://:pw@cache:7/2\r\n":                          `[cache:7] "" "pw" 2 false false`,
		"\ufeff\"redis://ada:p%2Fw@[::1]\"\n":                   `[[::1]:6379] "ada" "p/w" 0 false false`,
		"REDISS://Pw@cache":                                     `[cache:6379] "" "Pw" 0 true false`,
		"Valkey://p@w@cache":                                    `[cache:6379] "" "p@w" 0 false false`,
		"redis://ada:@cache":                                    `[cache:6379] "ada" "" 0 false false`,
		"redis://ada@cache?password=pw":                         `[cache:6379] "ada" "pw" 0 false false`,
		"redis://pw@cache?username=ada":                         `[cache:6379] "ada" "pw" 0 false false`,
		"UNIX:///run/redis@1.sock?db=3&password=pw":             `[/run/redis@1.sock] "" "pw" 3 false false`,
		"redis://cache?password=a%3Bb%25&x=%zz&y=password;":     `[cache:6379] "" "a;b%" 0 false false`,
		"redis://:pw@":                                          `[localhost:6379] "" "pw" 0 false false`,
		"redis://cache/2?database=2&DB=02":                      `[cache:6379] "" "" 2 false false`,
		"redis://cache?db=1&db=2&write_timeout=-1s":             `[cache:6379] "" "" 1 false false`,
		"redis://:pw@a:1?master_set=main&master_name=other":     `[a:1] "" "pw" 0 false false`,
		"rediss://a:1?addr=b:2&master_set=main":                 `[a:1 b:2] "" "" 0 true true`,
		"redis://a:1?master_set=main&ssl=false&pool_timeout=1s": `[a:1] "" "" 0 false false`,
	} {
		options, err := nearcache.ParseURL(url)
		r := options.Redis
		if got := fmt.Sprintf("%v %q %q %d %v %v", r.InitAddress, r.Username, r.Password, r.SelectDB, r.TLSConfig != nil, r.Sentinel.TLSConfig != nil); got != want || err != nil {
			t.Errorf("%q: got %s, %v; want %s", url, got, err, want)
		}
	}
}

// ParseURL has no Options.Logger, so this test replaces the default logger and must not run in parallel.
func TestParseURLWarnsOfIgnoredParametersThatMatter(t *testing.T) {
	defer func(logger *slog.Logger, output io.Writer, flags int) {
		slog.SetDefault(logger)
		log.SetOutput(output)
		log.SetFlags(flags)
	}(slog.Default(), log.Writer(), log.Flags())
	for query, want := range map[string]string{
		"read_timeout=3":      "parameter=read_timeout remedy=\"set Options.RemoteTimeout",
		"replica_only=true":   "parameter=replica_only remedy=\"set Options.Redis.ReadNodeSelector",
		"route_randomly=1":    "parameter=route_randomly",
		"read_only=false":     "",
		"read_timeout=":       "",
		"pool_size=10&flag=1": "",
		"database=0":          "",
		"database=":           "",
		"database=03&db=3":    "",
		"db=1&db=2":           "",
	} {
		var logs Logs
		slog.SetDefault(logs.Logger())
		_, err := nearcache.ParseURL("redis://:hunter2@cache?" + query)
		got := logs.String()
		if err != nil || !strings.Contains(got, want) || (got == "") != (want == "") || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %v and the log %q, want %q", query, err, got, want)
		}
	}
}

func TestInvalidURLNamesTheRemedyAndNoPassword(t *testing.T) {
	t.Parallel()
	for url, remedy := range map[string]string{
		"":                                      "redis://",
		"hunter2":                               "redis://",
		"ada:hunter2@cache":                     "redis://",
		"ada:hunter2://cache":                   "redis://",
		"http://ada:hunter2@cache":              "rediss://",
		"redis:/:hunter2@cache":                 "redis://",
		"redis-cli -u redis://:hunter2@cache":   "must begin",
		"cache:6380,password=hunter2,ssl=True":  "redis://",
		"redis://cache:6380,password=hunter2":   "port",
		"redis://cache,password=hunter2":        "credentials",
		"redis://:hunter2":                      "PASSWORD@HOST",
		"redis://ada:hunter2":                   "PASSWORD@HOST",
		"redis://ada:hunter2cache:6379":         "invalid host",
		"redis://:hunter2cache:6379":            "invalid host",
		"redis://ada:hunter2:cache:6379":        "invalid host",
		"redis://cache?pasword=hunter2":         "write password",
		"redis://cache?masterSet=main":          "write master_set",
		"redis:6379":                            "must begin",
		"redis:hunter2@cache":                   "must begin",
		"redis://cache?dial_timeout=-1":         "dial_timeout",
		"redis://cache?write_timeout=-1":        "write_timeout",
		"redis://cache?write_timeout=hunter2":   "write_timeout",
		"rediss://cache?skip_verify=hunter2":    "skip_verify",
		"redis://cache?db=hunter2":              "database",
		"redis://:hunter2@fd00:10:96::5:6379":   "brackets",
		"redis://cache?addr=fd00::5:6379":       "brackets",
		"redis://cache?database=3":              "stay in database 0, or write db=NUMBER",
		"redis://cache?DB=3&db=2":               "stay in database 2",
		"redis://cache?db_index=hunter2":        "parameter db_index",
		"redis://cache?db=3;x":                  "parameter db",
		"redis://ada:12?hunter2=x@cache":        "%3F",
		"unix://:hunter2@":                      "names no server",
		"redis://ada:hunt/er2@cache":            "%2F",
		"redis://hunter2/x@cache":               "%2F",
		"redis://ada:12/hunter2@cache":          "%2F",
		"unix://ada:12/hunter2@/run/redis.sock": "%2F",
		"redis://ada:12?hunter2@cache":          "%3F",
		"redis://ada:12#hunter2@cache":          "%23",
		"redis://ada:hunter2%zz@cache":          "%25",
		"redis://:hunter2\n@cache":              "percent-encode",
		"redis://:hunter2^<>@cache":             "except letters and digits",
		"redis://cache?password=hunter2;x":      "parameter password",
		"redis://cache?db=1&password=hunter2%":  "parameter password",
		"redis://cache?db=1;password=hunter2":   "parameter password",
		"unix:///a.sock?pass%77ord=hunter2%zz":  "parameter password",
		"redis://:pw@cache?username=hunter2;x":  "parameter username",
		"redis://cache/hunter2":                 "database",
		"redis://cache/0/hunter2":               "path",
		"redis://cache?dial_timeout=hunter2":    "dial timeout",
		"redis://cache?addr=hunter2%40other":    "credentials",
		"redis://:hunter2@cache:99999":          "port",
		"redis://:hunter2@cache?ssl=true":       "rediss://",
	} {
		if _, err := nearcache.ParseURL(url); err == nil || !strings.Contains(err.Error(), remedy) || strings.Contains(err.Error(), "hunt") {
			t.Errorf("%q: got %v, want %q and no password", url, err, remedy)
		}
	}
}

func TestInvalidAddressShowsNoPassword(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"redis://:hunter2@cache", "hunter2://x", "ada:hunter2@cache:6379", "hunter2@cache:6379", "ada:hunter2", "cache:6380,password=hunter2"} {
		for field, redis := range map[string]rueidis.ClientOption{
			"InitAddress":    {InitAddress: []string{address}},
			"ReplicaAddress": {InitAddress: []string{"127.0.0.1:1"}, Standalone: rueidis.StandaloneOption{ReplicaAddress: []string{address}}},
		} {
			_, err := nearcache.Open(t.Context(), nearcache.Options{Redis: redis, Prefixes: []string{Prefix}})
			if err == nil || !strings.Contains(err.Error(), field) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%q in %s: %v", address, field, err)
			}
		}
	}
}
