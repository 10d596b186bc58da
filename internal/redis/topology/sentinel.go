package topology

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/tracking"
)

const (
	// epochExpiry is how long an old answer outranks a majority with a lower epoch. Sentinels that were set up anew count from 0.
	// They learn of a failover from each other within seconds.
	epochExpiry = 15 * time.Second

	// stragglerWait is how long Discover waits for the rest after a majority has answered. The sentinel with the newest epoch may answer last.
	stragglerWait = 50 * time.Millisecond
)

// sentinels asks all sentinels at once, and believes the highest configuration epoch. One sentinel is enough, because the others learn of
// a failover seconds after its leader. A sentinel that was cut off cannot overrule one that was not.
type sentinels struct {
	Options
	dialer sentinelDialer

	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	running sync.WaitGroup

	known     []*sentinel
	current   sentinelView
	confirmed time.Time // when a sentinel last reported the epoch of current, or a higher one
}

type sentinel struct {
	address    string
	subscribed atomic.Bool

	mu     sync.Mutex // held during a query
	client rueidis.Client
}

// A sentinelView is the answer of one sentinel.
type sentinelView struct {
	epoch    int64
	primary  string
	replicas []tracking.Node
	peers    []string // the addresses of the other sentinels
}

// NewSentinel returns a source that asks sentinels, and subscribes to their failover announcements.
func NewSentinel(options Options) Source {
	s := &sentinels{Options: options}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.add(options.Redis.InitAddress)
	return s
}

func (s *sentinels) add(addresses []string) {
	for _, address := range addresses {
		if !slices.ContainsFunc(s.known, func(other *sentinel) bool { return other.address == address }) {
			s.known = append(s.known, &sentinel{address: address})
		}
	}
}

func (s *sentinels) Kind() Kind { return Sentinel }

func (s *sentinels) RedirectorOption([]string) rueidis.ClientOption {
	return s.dialer.wrap(withoutReplicas(s.Redis))
}

func (s *sentinels) Discover(ctx context.Context, _ []string) (tracking.Topology, error) {
	majority := len(s.known)/2 + 1
	views, failures := s.queryAll(ctx, majority)
	if len(views) == 0 {
		return tracking.Topology{}, s.explain(failures)
	}
	newest := slices.MaxFunc(views, func(a, b sentinelView) int { return int(a.epoch - b.epoch) })
	s.add(newest.peers)
	if now := time.Now(); newest.epoch >= s.current.epoch || now.Sub(s.confirmed) > epochExpiry && len(views) >= majority {
		s.current, s.confirmed = newest, now
		s.dialer.setPrimary(newest.primary)
	}
	return single(s.current.primary, s.current.replicas), nil
}

// queryAll does not wait for a minority that hangs.
func (s *sentinels) queryAll(ctx context.Context, majority int) (views []sentinelView, failures []error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	type answer struct {
		view sentinelView
		err  error
	}
	answers, asked := make(chan answer, len(s.known)), 0
	for _, one := range s.known {
		if !one.mu.TryLock() {
			continue // it has not answered the last query yet
		}
		asked++
		s.running.Go(func() {
			defer one.mu.Unlock()
			view, err := s.query(ctx, one)
			if err != nil {
				err = fmt.Errorf("sentinel %s: %w", one.address, err)
			}
			answers <- answer{view, err}
		})
	}
	waiting := ctx
	for range asked {
		var a answer
		select {
		case a = <-answers:
		case <-waiting.Done():
			a.err = context.Cause(waiting)
		}
		if a.err != nil {
			failures = append(failures, a.err)
		} else if views = append(views, a.view); len(views) == majority {
			var stop context.CancelFunc
			waiting, stop = context.WithTimeout(ctx, stragglerWait)
			defer stop()
		}
	}
	return views, failures
}

// ErrNotSentinel means that a configured address does not know the command SENTINEL.
var ErrNotSentinel = errors.New("the server is not a sentinel")

var errUnknownMaster = errors.New("the sentinel knows no primary of this name")

// query asks one sentinel. Its dial is bounded by the timeout of the sentinels' dialer, not by ctx.
func (s *sentinels) query(ctx context.Context, one *sentinel) (sentinelView, error) {
	if one.client == nil {
		client, err := rueidis.NewClient(s.sentinelOption(one.address))
		if err != nil {
			if client != nil {
				client.Close()
			}
			return sentinelView{}, err
		}
		one.client = client
	}
	s.subscribe(one)
	build := func(subcommand string) rueidis.Completed {
		return one.client.B().Arbitrary("SENTINEL", subcommand, s.Redis.Sentinel.MasterSet).Build()
	}
	commands := rueidis.Commands{build("GET-MASTER-ADDR-BY-NAME"), build("MASTER"), build("SENTINELS")}
	if s.Replicas {
		commands = append(commands, build("REPLICAS"))
	}
	results := one.client.DoMulti(ctx, commands...)
	address, err := results[0].AsStrSlice()
	if rueidis.IsRedisNil(err) {
		return sentinelView{}, errUnknownMaster
	} else if reply.Is(err, reply.UnknownCommand) {
		return sentinelView{}, ErrNotSentinel
	}
	state, stateErr := results[1].AsStrMap()
	peers, peersErr := results[2].ToArray()
	if err = errors.Join(err, stateErr, peersErr); err != nil {
		return sentinelView{}, err
	}
	epoch, err := strconv.ParseInt(state["config-epoch"], 10, 64)
	if err != nil || len(address) != 2 {
		return sentinelView{}, fmt.Errorf("it names the primary %q with the configuration epoch %q", address, state["config-epoch"])
	}
	view := sentinelView{epoch: epoch, primary: net.JoinHostPort(address[0], address[1])}
	for _, peer := range peers {
		if fields, err := peer.AsStrMap(); err == nil && fields["ip"] != "" {
			view.peers = append(view.peers, net.JoinHostPort(fields["ip"], fields["port"]))
		}
	}
	if s.Replicas {
		view.replicas, err = healthyReplicas(results[3])
	}
	return view, err
}

// healthyReplicas returns the replicas that the sentinel reaches and that reach their primary.
func healthyReplicas(answer rueidis.RedisResult) (nodes []tracking.Node, err error) {
	replicas, err := answer.ToArray()
	for _, replica := range replicas {
		if fields, err := replica.AsStrMap(); err == nil && reply.Role(fields["flags"]) == reply.Replica && fields["master-link-status"] == "ok" {
			nodes = append(nodes, tracking.Node{Address: net.JoinHostPort(fields["ip"], fields["port"])})
		}
	}
	slices.SortFunc(nodes, CompareAddress)
	return nodes, err
}

// subscribe listens for failovers, unless it does already. Announcements are lost with a connection, so the sentinels are also polled.
func (s *sentinels) subscribe(one *sentinel) {
	if client := one.client; one.subscribed.CompareAndSwap(false, true) {
		s.running.Go(func() {
			defer one.subscribed.Store(false)
			_ = client.Receive(s.ctx, client.B().Subscribe().Channel("+switch-master").Build(), func(rueidis.PubSubMessage) { s.Changed() })
		})
	}
}

// explain returns the error for a round in which no sentinel has answered.
func (s *sentinels) explain(failures []error) error {
	name, err := s.Redis.Sentinel.MasterSet, errors.Join(failures...)
	if errors.Is(err, errUnknownMaster) {
		return errs.OptionError{Field: "Redis.Sentinel.MasterSet", Text: fmt.Sprintf(
			"the sentinels at %q know no primary %q: correct Options.Redis.Sentinel.MasterSet (SENTINEL MASTERS lists the names)", s.Redis.InitAddress, name)}
	}
	return fmt.Errorf("no sentinel at %q says which server is the primary %q: start them, or correct Options.Redis.InitAddress and Sentinel: %w",
		s.Redis.InitAddress, name, err)
}

// sentinelOption connects to a sentinel with the same fields as rueidis does.
func (s *sentinels) sentinelOption(address string) rueidis.ClientOption {
	option, own := ServerOption(s.Redis, address), s.Redis.Sentinel
	option.Username, option.Password, option.ClientName, option.Dialer, option.TLSConfig = own.Username, own.Password, own.ClientName, own.Dialer, own.TLSConfig
	option.SelectDB, option.ClientSetInfo = 0, rueidis.DisableClientSetInfo
	option.PipelineMultiplex, option.RingScaleEachConn = -1, 3
	option.ReadBufferEachConn, option.WriteBufferEachConn = 4096, 4096
	return option
}

func (s *sentinels) Close() {
	s.cancel()
	s.running.Wait()
	for _, one := range s.known {
		if one.client != nil {
			one.client.Close()
		}
	}
}
