package goredis

import (
	"context"
	"net"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
)

// replaceLoopback returns a dialer for a cluster that may announce loopback addresses, as one in another container
// does. Like go-redis, it dials a configured host instead, unless that host is a loopback address too.
func replaceLoopback(dial redis.DialHook, configured []string) redis.DialHook {
	var hosts []string
	for _, address := range configured {
		if host, _, err := net.SplitHostPort(address); err == nil && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	if len(hosts) == 0 || slices.ContainsFunc(hosts, isLoopback) {
		return dial
	}
	return func(ctx context.Context, network, address string) (conn net.Conn, err error) {
		announced, port, _ := net.SplitHostPort(address)
		if !net.ParseIP(announced).IsLoopback() {
			return dial(ctx, network, address)
		}
		for _, host := range hosts {
			if conn, err = dial(ctx, network, net.JoinHostPort(host, port)); err == nil {
				break
			}
		}
		return conn, err
	}
}

// standsForLoopback reports whether go-redis dials a configured address in place of an announced one.
func standsForLoopback(configured, announced string) bool {
	host, port, _ := net.SplitHostPort(configured)
	announcedHost, announcedPort, _ := net.SplitHostPort(announced)
	return port == announcedPort && net.ParseIP(announcedHost).IsLoopback() && !isLoopback(host)
}

// isLoopback reports whether go-redis counts a host as a loopback address.
func isLoopback(host string) bool {
	host = strings.ToLower(host)
	return net.ParseIP(host).IsLoopback() || host == "localhost" || strings.HasSuffix(host, ".docker.internal")
}
