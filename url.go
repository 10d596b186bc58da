package nearcache

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
)

// ParseURL returns Options whose field Redis connects to the server of a URL. Add Prefixes, and pass the result to [Open].
//
//	redis://USER:PASSWORD@HOST:PORT/DATABASE     valkey:// is the same; only HOST is required
//	redis://PASSWORD@HOST                        as for redis-cli; a user without a password is USER:@HOST
//	rediss://HOST                                TLS; valkeys:// is the same
//	redis://HOST?addr=HOST:PORT                  several nodes of a cluster
//	redis://HOST?addr=HOST:PORT&master_set=NAME  sentinels
//	unix:///PATH?db=DATABASE&password=PASSWORD   a Unix socket
//
// The parameters are those of rueidis.ParseURL, username and password. Unknown ones are ignored, such as those of other clients, or DB
// in place of db. A misspelling of username, password, master_set, client_name, skip_verify or a timeout is an error.
// The scheme may have any case. White space and quotes around the URL are ignored.
// No error quotes the URL, so none contains its password.
//
// With rediss://, each server and sentinel needs a certificate for the first HOST, or for the host at which it is dialed. Only
// Redis.TLSConfig.ServerName counts if you change it, clone the tls.Config, or set a dial function. Clear it then if each server has
// its own name, or if a proxy routes by SNI.
//
// With rediss:// and master_set, Redis.Sentinel.TLSConfig points to the same tls.Config as Redis.TLSConfig. Set it to nil for
// plaintext sentinels. The credentials of the URL are for the primary, not for the sentinels.
func ParseURL(url string) (Options, error) {
	redis, err := parseURL(strings.Trim(url, " \t\r\n\u00a0\ufeff"))
	if err != nil {
		return Options{}, fmt.Errorf("nearcache: invalid Redis URL: %w", err)
	}
	return Options{Redis: redis}, nil
}

func parseURL(text string) (none rueidis.ClientOption, err error) {
	if last := len(text) - 1; last > 0 && text[0] == text[last] && (text[0] == '"' || text[0] == '\'') {
		text = text[1:last]
	}
	scheme, rest, _ := strings.Cut(text, "://")
	scheme = strings.ToLower(scheme)
	if !slices.Contains([]string{"redis", "rediss", "valkey", "valkeys", "unix"}, scheme) {
		return none, errors.New("it must begin with redis://, rediss:// for TLS, or unix://, as in redis://HOST:PORT")
	}
	u, err := url.Parse(text)
	switch {
	// An unescaped / ? or # in a password ends the host early, and leaves the @ in a later part.
	case err != nil && strings.Contains(rest, "@"), err == nil && (scheme != "unix" || u.Host != "") && strings.Contains(u.Path+u.RawQuery+u.Fragment, "@"):
		return none, errors.New("check HOST:PORT, and percent-encode the password: write / ? # % and @ as %2F %3F %23 %25 and %40")
	case err != nil:
		return none, errors.New("write redis://USER:PASSWORD@HOST:PORT/DATABASE, with a number as the port")
	case scheme == "unix" && u.Path == "", scheme != "unix" && u.Hostname() == "":
		return none, errors.New("it names no server: write redis://HOST:PORT or unix:///PATH")
	}
	option, err := rueidis.ParseURL(text)
	if err != nil {
		fault, _, _ := strings.Cut(strings.TrimPrefix(err.Error(), "redis: "), ":") // the rest quotes the URL
		return none, fmt.Errorf("%s: write it as in redis://HOST:PORT/0?dial_timeout=2s", fault)
	}
	for _, address := range option.InitAddress {
		if err := conn.CheckAddress(address, option); err != nil {
			return none, err
		}
	}
	query := u.Query()
	for name := range query {
		if meant := misspelled(name); meant != "" {
			return none, fmt.Errorf("a parameter is misspelled: write %s", meant)
		}
	}
	if secure, _ := strconv.ParseBool(cmp.Or(query.Get("ssl"), query.Get("tls"))); secure && option.TLSConfig == nil {
		return none, errors.New("the parameters ssl and tls do not turn TLS on: write rediss://")
	}
	if _, hasColon := u.User.Password(); !hasColon && !query.Has("password") {
		option.Username, option.Password = "", option.Username
	}
	option.Username, option.Password = cmp.Or(option.Username, query.Get("username")), cmp.Or(option.Password, query.Get("password"))
	if option.TLSConfig != nil {
		conn.AcceptOwnNames(option.TLSConfig)
	}
	if option.Sentinel.MasterSet != "" {
		option.Sentinel.TLSConfig, option.Sentinel.Dialer = option.TLSConfig, option.Dialer
	}
	return option, nil
}

// misspelled returns the parameter from which name differs only in case or in up to two adjacent characters, or "".
func misspelled(name string) string {
	for _, known := range []string{"password", "username", "master_set", "client_name", "skip_verify", "dial_timeout", "write_timeout"} {
		a, b := strings.ToLower(name), known
		for a != "" && b != "" && a[0] == b[0] {
			a, b = a[1:], b[1:]
		}
		for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
			a, b = a[:len(a)-1], b[:len(b)-1]
		}
		if name != known && len(a) <= 2 && len(b) <= 2 {
			return known
		}
	}
	return ""
}
