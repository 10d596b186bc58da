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

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/wire/connector"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/tracking"
)

// stragglerWait is how long Discover waits for the other sentinels after a majority has answered. The sentinel with the
// newest configuration epoch may answer last.
const stragglerWait = 50 * time.Millisecond

// sentinels is the Source for Redis Sentinel. It asks all sentinels at once, and follows the answer with the highest
// configuration epoch. It needs no majority, because the other sentinels learn of a failover seconds after the one that
// led it. A sentinel that was cut off has a lower epoch, and so cannot overrule the others.
type sentinels struct {
	Options
	dialer sentinelDialer

	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	running sync.WaitGroup

	group    sentinelGroup
	answered []string             // the configured sentinels that answered the last Discover
	known    map[string]*sentinel // by address
}

type sentinel struct {
	address    string
	configured bool
	subscribed atomic.Bool
	responsive atomic.Bool // the sentinel has answered its last query

	mu     sync.Mutex // held during a query
	client rueidis.Client
}

// NewSentinel returns a Source that asks sentinels for the primary, and subscribes to their failover announcements.
func NewSentinel(options Options) Source {
	s := &sentinels{Options: options, known: make(map[string]*sentinel)}
	s.dialer.doubt = options.Changed
	s.ctx, s.cancel = context.WithCancel(context.Background())
	for _, address := range options.Redis.InitAddress {
		s.known[address] = &sentinel{address: address, configured: true}
		s.known[address].responsive.Store(true)
	}
	return s
}

func (s *sentinels) Kind() Kind { return Sentinel }

// RedirectorOption implements Source. It puts the sentinels that have answered first in the list, because rueidis waits
// for each unresponsive sentinel in turn.
func (s *sentinels) RedirectorOption([]string) rueidis.ClientOption {
	option := withoutReplicas(s.Redis)
	option.InitAddress, option.ShuffleInit = distinct(s.answered, s.Redis.InitAddress), false
	return s.dialer.wrap(option)
}

func (s *sentinels) Discover(ctx context.Context, _ []tracking.Node) (tracking.Topology, error) {
	views, failures := s.queryAll(ctx)
	if len(views) == 0 {
		return tracking.Topology{}, s.explain(failures)
	}
	s.answered = lists.Filter(s.Redis.InitAddress, func(address string) bool {
		return slices.ContainsFunc(views, func(view sentinelView) bool { return view.self.Address == address })
	})
	s.group.update(views, time.Now())
	s.followPeers()
	s.dialer.setPrimary(s.group.current.primary)
	return single(s.group.current.primary, s.group.current.replicas), nil
}

// followPeers starts to query the sentinels that the trusted ones have newly named, and disconnects from those that are
// no longer named.
func (s *sentinels) followPeers() {
	for peer := range s.group.peers {
		if s.known[peer.Address] == nil {
			s.known[peer.Address] = &sentinel{address: peer.Address}
		}
	}
	for address, one := range s.known {
		if !one.configured && !s.group.hasPeerAt(address) {
			delete(s.known, address)
			s.running.Go(one.close)
		}
	}
}

// queryAll asks all known sentinels, and returns the answers of the trusted ones. It waits only for a majority of the
// sentinels that answered last time, so neither departed sentinels nor a hanging minority delay it. The other queries
// go on in the background, and their results decide whom the next round waits for.
func (s *sentinels) queryAll(ctx context.Context) (views []sentinelView, failures []error) {
	type answer struct {
		view sentinelView
		err  error
	}
	answers, asked, responsive := make(chan answer, len(s.known)), 0, 0
	for _, one := range s.known {
		if !one.mu.TryLock() {
			failures = append(failures, fmt.Errorf("sentinel %s has not answered an earlier query: %w", one.address, context.DeadlineExceeded))
			continue
		}
		if asked++; one.responsive.Load() {
			responsive++
		}
		s.running.Go(func() {
			ctx, cancel := context.WithTimeout(s.ctx, s.Timeout)
			defer cancel()
			view, err := s.query(ctx, one)
			one.responsive.Store(err == nil)
			one.mu.Unlock()
			if err != nil {
				err = fmt.Errorf("sentinel %s: %w", one.address, err)
			}
			answers <- answer{view, err}
		})
	}
	waiting, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	for range asked {
		var a answer
		select {
		case a = <-answers:
		case <-waiting.Done():
			return views, append(failures, background.Cause(waiting))
		}
		if a.err == nil && !s.group.believes(a.view) {
			a.err = fmt.Errorf("sentinel %s: %w", a.view.self.Address, errOtherSentinel)
			s.known[a.view.self.Address].responsive.Store(false)
		}
		if a.err != nil {
			failures = append(failures, a.err)
		} else if views = append(views, a.view); len(views) == responsive/2+1 {
			defer time.AfterFunc(stragglerWait, cancel).Stop()
		}
	}
	return views, failures
}

// ErrNotSentinel means that a configured address does not know the command SENTINEL.
var ErrNotSentinel = errors.New("the server is not a sentinel")

var (
	errUnknownMaster = errors.New("the sentinel knows no primary of this name")
	errOtherSentinel = errors.New("it does not have the run ID that the configured sentinels name, or the user lacks +sentinel|myid")
)

// query asks one sentinel. Its dial is bounded by the timeout of the sentinels' dialer, not by ctx.
func (s *sentinels) query(ctx context.Context, one *sentinel) (sentinelView, error) {
	if one.client == nil {
		client, err := connector.NewClient(s.sentinelOption(one.address))
		if err != nil {
			return sentinelView{}, err
		}
		one.client = client
	}
	s.subscribe(one)
	build := func(subcommand string) rueidis.Completed {
		return one.client.B().Arbitrary("SENTINEL", subcommand, s.Redis.Sentinel.MasterSet).Build()
	}
	commands := rueidis.Commands{build("GET-MASTER-ADDR-BY-NAME"), build("MASTER"), build("SENTINELS"), one.client.B().Arbitrary("SENTINEL", "MYID").Build()}
	if s.Replicas {
		commands = append(commands, build("REPLICAS"))
	}
	results := one.client.DoMulti(ctx, commands...)
	address, err := results[0].AsStrSlice()
	switch missing := rueidis.IsRedisNil(err); {
	case !one.configured && (missing || reply.Is(err, reply.UnknownCommand)):
		return sentinelView{}, errOtherSentinel // a discovered address now leads elsewhere; the options are fine
	case missing:
		return sentinelView{}, errUnknownMaster
	case reply.Is(err, reply.UnknownCommand):
		return sentinelView{}, ErrNotSentinel
	}
	state, stateErr := results[1].AsStrMap()
	hidden := s.Bus && reply.IsRefusal(stateErr)
	if hidden {
		state, stateErr = map[string]string{"config-epoch": "0"}, nil
	}
	peers, peersErr := results[2].ToArray()
	id, refusal := results[3].ToString()
	if refusal != nil {
		id = "" // rueidis returns the text of an error reply too
	}
	if err = errors.Join(err, stateErr, peersErr, results[3].NonRedisError()); err != nil {
		return sentinelView{}, err
	}
	epoch, err := strconv.ParseInt(state["config-epoch"], 10, 64)
	if err != nil || len(address) != 2 {
		return sentinelView{}, fmt.Errorf("it names the primary %q with the configuration epoch %q", address, state["config-epoch"])
	}
	view := sentinelView{
		self: tracking.Node{ID: id, Address: one.address}, configured: one.configured,
		epoch: epoch, epochHidden: hidden, primary: net.JoinHostPort(address[0], address[1]),
	}
	for _, peer := range peers {
		if fields, err := peer.AsStrMap(); err == nil && fields["ip"] != "" {
			view.peers = append(view.peers, tracking.Node{ID: fields["runid"], Address: net.JoinHostPort(fields["ip"], fields["port"])})
		}
	}
	if s.Replicas {
		view.replicas, err = healthyReplicas(results[4])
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

// subscribe subscribes to a sentinel's +switch-master channel, unless it already has. Messages are lost when the
// connection breaks, so the sentinels are also polled.
func (s *sentinels) subscribe(one *sentinel) {
	if client := one.client; one.subscribed.CompareAndSwap(false, true) {
		s.running.Go(func() {
			defer one.subscribed.Store(false)
			_ = client.Receive(s.ctx, client.B().Subscribe().Channel("+switch-master").Build(), func(rueidis.PubSubMessage) { s.Changed() })
		})
	}
}

// explain returns the error for a Discover that got no usable answer from any sentinel.
func (s *sentinels) explain(failures []error) error {
	name, err := s.Redis.Sentinel.MasterSet, errors.Join(failures...)
	if errors.Is(err, errUnknownMaster) {
		return errs.OptionError{Field: "Redis.Sentinel.MasterSet", Text: fmt.Sprintf(
			"the sentinels at %q know no primary %q: correct Options.Redis.Sentinel.MasterSet (SENTINEL MASTERS lists the names)", s.Redis.InitAddress, name)}
	}
	return fmt.Errorf("no sentinel at %q says which server is the primary %q: start them, or correct Options.Redis.InitAddress and Sentinel: %w",
		s.Redis.InitAddress, name, err)
}

// sentinelOption returns the option for a connection to a sentinel. As in rueidis, the credentials, the dialer and the
// TLS settings come from ClientOption.Sentinel.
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
		one.close()
	}
}

// close waits for a running query.
func (one *sentinel) close() {
	one.mu.Lock()
	defer one.mu.Unlock()
	if one.client != nil {
		one.client.Close()
	}
}
