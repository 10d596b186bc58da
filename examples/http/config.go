package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
)

// config holds the settings that differ between deployments.
type config struct {
	redis        rueidis.ClientOption // REDIS_ADDR: host:port, or a URL such as rediss://user:password@host
	redisTimeout time.Duration        // REDIS_TIMEOUT: for one round trip
	httpAddr     string               // HTTP_ADDR: the API; ":8080" in a container
	adminAddr    string               // ADMIN_ADDR: probes and metrics; ":9464" in a container
	drainDelay   time.Duration        // DRAIN_DELAY: how long to serve after a signal; "5s" behind a load balancer
	dataDir      string               // DATA_DIR: the folder of the sample database
	exportTraces bool                 // whether OTEL_EXPORTER_OTLP_ENDPOINT names a collector
}

func readConfig(getenv func(string) string) (config, error) {
	server, err := nearcache.ParseURL(redisURL(cmp.Or(getenv("REDIS_ADDR"), "127.0.0.1:6379")))
	if err != nil {
		return config{}, fmt.Errorf("REDIS_ADDR: %w", err)
	}
	redisTimeout, err := time.ParseDuration(cmp.Or(getenv("REDIS_TIMEOUT"), "1s"))
	if err != nil {
		return config{}, fmt.Errorf("REDIS_TIMEOUT: %w", err)
	}
	drainDelay, err := time.ParseDuration(cmp.Or(getenv("DRAIN_DELAY"), "0s"))
	if err != nil {
		return config{}, fmt.Errorf("DRAIN_DELAY: %w", err)
	}
	return config{
		redis:        server.Redis,
		redisTimeout: redisTimeout,
		httpAddr:     cmp.Or(getenv("HTTP_ADDR"), "localhost:8080"),
		adminAddr:    cmp.Or(getenv("ADMIN_ADDR"), "localhost:9464"),
		drainDelay:   drainDelay,
		dataDir:      cmp.Or(getenv("DATA_DIR"), filepath.Join(os.TempDir(), "nearcache-http")),
		exportTraces: getenv("OTEL_EXPORTER_OTLP_ENDPOINT") != "",
	}, nil
}

// redisURL accepts "host:port" in place of a URL.
func redisURL(address string) string {
	if strings.Contains(address, "://") {
		return address
	}
	return "redis://" + address
}
