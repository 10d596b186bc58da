package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/mirror"
)

// The mirror of this suite shares its Redis with many other keys, across a network.
const (
	unrelatedKeys   = 500_000
	rescanRoundTrip = 2 * time.Millisecond
	revokedPrefix   = "revoked:"
)

// rescans measures a mirror through the events that make it scan.
func rescans(ctx context.Context, _ *redistest.Server, rounds int) ([]row, error) {
	rows, err := rescansOfOneServer(ctx, max(1, rounds/4))
	if err != nil {
		return nil, err
	}
	resharding, err := rescansOfACluster(ctx)
	return append(rows, resharding), err
}

func openRevoked(ctx context.Context, addresses ...string) (*nearcache.Client, *mirror.Mirror[string], error) {
	client, err := nearcache.Open(ctx, nearcache.Options{Redis: acrossNetwork(addresses...), Prefixes: []string{revokedPrefix}})
	if err != nil {
		return nil, nil, err
	}
	m, err := mirror.New(ctx, client, mirror.Config[string]{Name: "revoked", Prefix: revokedPrefix, Codec: nearcache.String()})
	if err != nil {
		return nil, nil, errors.Join(err, client.Close(ctx))
	}
	return client, m, nil
}

func acrossNetwork(addresses ...string) rueidis.ClientOption {
	far := new(network)
	far.delay.Store(int64(rescanRoundTrip))
	return rueidis.ClientOption{InitAddress: addresses, DialCtxFn: func(ctx context.Context, address string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
		return far.dial(ctx, "tcp", address)
	}}
}

// A getTally counts the calls of Get.
type getTally struct{ calls, failed atomic.Int64 }

// during starts a Get every 5 ms until do returns. Every second one is Fresh, so that the staleness bound does not hide a short scan.
func (t *getTally) during(ctx context.Context, m *mirror.Mirror[string], do func() error) error {
	var all sync.WaitGroup
	defer all.Wait()
	running, stop := context.WithCancel(ctx)
	defer stop()
	all.Go(func() {
		for i := 0; running.Err() == nil; i++ {
			all.Go(func() {
				_, err := m.Get(ctx, fmt.Sprint(i), []nearcache.ReadOption{nearcache.Fresh()}[:i%2]...)
				if t.calls.Add(1); !errors.Is(err, nearcache.ErrNotFound) {
					t.failed.Add(1)
				}
			})
			time.Sleep(5 * time.Millisecond)
		}
	})
	return do()
}

func (t *getTally) row(event string) row {
	return row{"failed Get calls " + event, fmt.Sprintf("%d of %d", t.failed.Load(), t.calls.Load()), "0", t.failed.Load() == 0}
}

func rescansOfOneServer(ctx context.Context, rounds int) ([]row, error) {
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return nil, err
	}
	defer server.Close()
	if err := server.Command(ctx, "DEBUG", "POPULATE", fmt.Sprint(unrelatedKeys), "other").Error(); err != nil {
		return nil, err
	}
	option := rueidis.ClientOption{InitAddress: []string{server.Addr()}, DisableCache: true, SelectDB: 1}
	other, err := rueidis.NewClient(option)
	if err != nil {
		return nil, err
	}
	defer other.Close()
	client, m, err := openRevoked(ctx, server.Addr())
	if err != nil {
		return nil, err
	}
	defer client.Close(ctx)

	// untilScanned returns the time from a transaction of another database until the copy answers again.
	untilScanned := func(t *getTally, command ...string) (took time.Duration, err error) {
		err = t.during(ctx, m, func() error {
			b, scans, began := other.B(), m.Stats().Scans, time.Now()
			results := other.DoMulti(ctx, b.Multi().Build(), b.Arbitrary(command...).Build(), b.Incr().Key("changes").Build(), b.Exec().Build())
			for err := results[3].Error(); m.Stats().Scans == scans; time.Sleep(time.Millisecond) {
				if err != nil || time.Since(began) > time.Minute {
					return errors.Join(errors.New("the mirror has not scanned"), err)
				}
			}
			took = time.Since(began)
			return nil
		})
		return took, err
	}
	var reconnect, flush getTally
	var nears, walks []time.Duration
	for range rounds {
		time.Sleep(time.Second) // a connection that ends at once is retried later
		near, err := untilScanned(&reconnect, "CLIENT", "KILL", "ID", trackingID(ctx, server))
		if err != nil {
			return nil, err
		}
		if _, err := untilScanned(&flush, "FLUSHDB"); err != nil {
			return nil, err
		}
		walk, err := fixedWalk(ctx, server)
		if err != nil {
			return nil, err
		}
		nears, walks = append(nears, near), append(walks, walk)
	}
	near, walk := percentile(nears, 0.5), percentile(walks, 0.5)
	note := fmt.Sprintf(" (%v to %v)", near.Round(time.Millisecond), walk.Round(time.Millisecond))
	return []row{
		reconnect.row("after a reconnect"), flush.row("after a flush of another database"),
		atMost("time until Get is local after a reconnect, against a scan in steps of 500 keys", ratio(near, walk), 0.2, note),
		requiredAtMost(ratio(near, walk), 0.5),
	}, nil
}

var trackingClient = regexp.MustCompile(`id=(\d+) .* flags=\w*t`)

// trackingID returns the client ID of the tracking connection, or "".
func trackingID(ctx context.Context, server *redistest.Server) string {
	list, _ := server.Command(ctx, "CLIENT", "LIST").ToString() // CLIENT KILL refuses an empty ID
	if match := trackingClient.FindStringSubmatch(list); match != nil {
		return match[1]
	}
	return ""
}

// fixedWalk returns the time of a bare scan with the fixed step of earlier releases.
func fixedWalk(ctx context.Context, server *redistest.Server) (time.Duration, error) {
	option := acrossNetwork(server.Addr())
	option.DisableCache = true
	redis, err := rueidis.NewClient(option)
	if err != nil {
		return 0, err
	}
	defer redis.Close()
	began := time.Now()
	for cursor, more := uint64(0), true; more; more = cursor != 0 {
		page, err := redis.Do(ctx, redis.B().Scan().Cursor(cursor).Match(revokedPrefix+"*").Count(500).Build()).AsScanEntry()
		if err != nil {
			return 0, err
		}
		cursor = page.Cursor
	}
	return time.Since(began), nil
}

func rescansOfACluster(ctx context.Context) (row, error) {
	cluster, err := redistest.RunCluster(ctx, redistest.ClusterConfig{Replicas: -1})
	if err != nil {
		return row{}, err
	}
	defer cluster.Close()
	for _, tag := range []string{"{a}", "{b}", "{c}"} { // one slot of each primary, none of which moves
		slot, err := cluster.Slot(ctx, tag)
		if err != nil {
			return row{}, err
		}
		owner, err := cluster.Owner(ctx, slot)
		if err == nil {
			err = owner.Command(ctx, "DEBUG", "POPULATE", fmt.Sprint(unrelatedKeys/3), tag).Error()
		}
		if err != nil {
			return row{}, err
		}
	}
	target, err := cluster.Owner(ctx, 16383)
	if err != nil {
		return row{}, err
	}
	client, m, err := openRevoked(ctx, cluster.Addresses()...)
	if err != nil {
		return row{}, err
	}
	defer client.Close(ctx)
	var t getTally
	err = t.during(ctx, m, func() (err error) {
		for slot, until := 0, time.Now().Add(5*time.Second); err == nil && time.Now().Before(until); slot++ {
			err = cluster.MigrateSlot(ctx, slot, target)
			time.Sleep(20 * time.Millisecond)
		}
		return err
	})
	return t.row("during a resharding"), err
}
