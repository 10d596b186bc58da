package dial

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/redis/rueidis"
)

// CheckAddress returns an error with the remedy if an address is not host:port. The error quotes nothing that may be a
// password. Other errors and logs may quote an address that has passed this check.
func CheckAddress(address string, option rueidis.ClientOption) error {
	const example = `host:port, such as "127.0.0.1:6379"`
	custom := option.DialCtxFn != nil || option.DialFn != nil // a custom dialer may accept a path or any other name
	userinfo := address[:max(strings.LastIndex(address, "@"), 0)]
	hasCredentials := strings.Contains(userinfo, ":") ||
		strings.Contains(strings.ToLower(address), "password=") ||
		!custom && strings.Contains(address, "@")
	switch {
	case strings.Contains(address, "://"):
		return errors.New("an address is a URL: pass it to nearcache.ParseURL or rueidis.ParseURL, or write " + example)
	case hasCredentials:
		return errors.New("an address contains credentials: put them into Username and Password, and write " + example)
	case custom:
		return nil
	case address == "":
		return errors.New("an address is empty: write " + example)
	}
	if host := strings.Trim(address, "[]"); !strings.Contains(host, ":") || net.ParseIP(host) != nil {
		return fmt.Errorf("%q has no port: write %q", address, net.JoinHostPort(host, "6379"))
	}
	host, port, err := net.SplitHostPort(address)
	if err == nil {
		_, err = net.LookupPort("tcp", port)
	}
	if err == nil && strings.Contains(host, ":") { // a host with a colon must be IPv6, or it may hide user:password
		_, err = netip.ParseAddr(host)
	}
	if err != nil || port == "" || strings.ContainsAny(host, " \t\r\n,;=/") {
		return errors.New("an address has an invalid host or port: write " + example)
	}
	return nil
}
