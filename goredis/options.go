package goredis

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
)

// checkClient fails for a client whose misses have no staleness bound, not even with [Fresh].
func checkClient(rdb redis.UniversalClient) error {
	ownCache := false
	switch rdb := rdb.(type) {
	case *redis.Client:
		ownCache = rdb.Options().ClientSideCache != nil || rdb.Options().ClientSideCacheConfig != nil
	case *redis.ClusterClient:
		if rdb.Options().ReadOnly {
			return errors.New("goredis: the client has redis.ClusterOptions.ReadOnly, RouteByLatency or RouteRandomly, which let it read from replicas: leave them out, and use a separate client for reads that may be stale")
		}
		config := reflect.ValueOf(rdb.Options()).Elem().FieldByName("ClientSideCacheConfig") // from go-redis 9.24
		ownCache = config.IsValid() && !config.IsZero()
	}
	if ownCache {
		return errors.New("goredis: the client has ClientSideCache or ClientSideCacheConfig: leave them out, because a second cache below this one has no staleness bound")
	}
	return nil
}

func unknownClient(rdb redis.UniversalClient) error {
	return fmt.Errorf("goredis: a %T is not supported here: give a *redis.Client or a *redis.ClusterClient, or give a *redis.Ring to Attach", rdb)
}

// Options returns how a go-redis client connects, for [nearcache.Open]. Prefixes and all else are left to the caller.
func Options(rdb redis.UniversalClient) (nearcache.Options, error) {
	if err := checkClient(rdb); err != nil {
		return nearcache.Options{}, err
	}
	switch rdb := rdb.(type) {
	case *redis.Client:
		o := rdb.Options()
		option := rueidis.ClientOption{InitAddress: []string{o.Addr}, ClientName: nameFor(o.ClientName), SelectDB: o.DB, ForceSingleClient: true}
		credentials(&option, o.Username, o.Password, o.CredentialsProvider, o.CredentialsProviderContext, o.StreamingCredentialsProvider)
		dialAs(&option, o.Dialer, o.Network, o.Addr)
		return optionsFor(option, o.ReadTimeout), nil
	case *redis.ClusterClient:
		o := rdb.Options()
		if o.ClusterSlots != nil {
			return nearcache.Options{}, errors.New("goredis: the client has redis.ClusterOptions.ClusterSlots, as one of NewFailoverClusterClient does: nearcache must read the slots from the servers: attach it to a redis.NewFailoverClient, or leave ClusterSlots out")
		}
		node := &redis.Options{
			ClientName: o.ClientName, Dialer: o.Dialer, ReadTimeout: o.ReadTimeout, Username: o.Username, Password: o.Password, CredentialsProvider: o.CredentialsProvider,
			CredentialsProviderContext: o.CredentialsProviderContext, StreamingCredentialsProvider: o.StreamingCredentialsProvider,
		}
		if node.Dialer == nil {
			node.Dialer = redis.NewDialer(&redis.Options{DialTimeout: 5 * time.Second, TLSConfig: o.TLSConfig})
		}
		return optionsOfNodes(rdb, node), nil
	}
	return nearcache.Options{}, unknownClient(rdb)
}

// optionsOfNodes connects to every node of a cluster as o says.
func optionsOfNodes(cluster *redis.ClusterClient, o *redis.Options) nearcache.Options {
	option := rueidis.ClientOption{InitAddress: slices.Clone(cluster.Options().Addrs), ClientName: nameFor(o.ClientName)}
	credentials(&option, o.Username, o.Password, o.CredentialsProvider, o.CredentialsProviderContext, o.StreamingCredentialsProvider)
	dialAs(&option, o.Dialer, "tcp", "")
	return optionsFor(option, o.ReadTimeout)
}

// optionsFor has single commands take as long as go-redis lets them.
func optionsFor(option rueidis.ClientOption, longest time.Duration) nearcache.Options {
	option.ConnWriteTimeout = longest
	if longest <= 0 { // go-redis waits for ever
		option.ConnWriteTimeout = 10 * rueidis.DefaultTCPKeepAlive
	}
	return nearcache.Options{Redis: option}
}

// nameFor names the connections of the memory after the client, and not like it: who looks for a client by its name finds the client alone.
func nameFor(client string) string {
	if client == "" {
		return ""
	}
	return "nearcache-" + client
}

// dialAs makes connections as go-redis does, TLS and sentinels included. An address that is given stands for all.
func dialAs(option *rueidis.ClientOption, dial func(ctx context.Context, network, address string) (net.Conn, error), network, address string) {
	option.DialCtxFn = func(ctx context.Context, to string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
		if address != "" {
			to = address
		}
		return dial(ctx, network, to)
	}
}

// renewal is how long credentials from a provider that pushes new ones are used before it is asked again.
const renewal = time.Minute

func credentials(option *rueidis.ClientOption, username, password string, provide func() (string, string),
	provideContext func(context.Context) (string, string, error), stream auth.StreamingCredentialsProvider) {
	switch {
	case stream != nil:
		option.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
			now, unsubscribe, err := stream.Subscribe(deaf{})
			if err != nil {
				return rueidis.AuthCredentials{}, err
			}
			username, password := now.BasicAuth()
			return rueidis.AuthCredentials{Username: username, Password: password, RefreshAfter: time.Now().Add(renewal)}, unsubscribe()
		}
	case provideContext != nil:
		option.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
			username, password, err := provideContext(context.Background())
			return rueidis.AuthCredentials{Username: username, Password: password}, err
		}
	case provide != nil:
		option.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
			username, password := provide()
			return rueidis.AuthCredentials{Username: username, Password: password}, nil
		}
	default:
		option.Username, option.Password = username, password
	}
}

// deaf listens to a provider of credentials for as long as it takes to be told the present ones.
type deaf struct{}

func (deaf) OnNext(auth.Credentials) {}
func (deaf) OnError(error)           {}
