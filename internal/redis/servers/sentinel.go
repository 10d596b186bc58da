package servers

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

	"github.com/go-nearcache/nearcache/tracking"
)

// sentinels know which server is the primary. All of them are asked at once. Each failover gives its outcome a higher number, the configuration
// epoch. So of two answers the one with the higher number is newer. One sentinel that knows is enough, since the others learn of a failover seconds
// after the one that led it. A sentinel that was cut off cannot overrule one that was not.
//
// Sentinels announce a failover when they learn of it, and are asked then. Announcements are lost with connections, so the sentinels are also asked every
// second.
type sentinels struct {
	options  rueidis.ClientOption
	replicas bool // are wanted
	timeout  time.Duration
	kick     func()

	successor successor

	ctx     context.Context // ends with close
	cancel  context.CancelFunc
	running sync.WaitGroup

	// Of the goroutine that asks.
	known     []*sentinel
	named     naming
	confirmed time.Time // when a sentinel last said what named says, or something newer
}

type sentinel struct {
	address   string
	listening atomic.Bool

	mu     sync.Mutex // held while the sentinel is asked
	client rueidis.Client
}

// naming is what a sentinel says.
type naming struct {
	epoch    int64
	primary  string
	replicas []tracking.Node // if they are wanted
	others   []string        // the addresses of the other sentinels
}

// amnesia is how long an old answer counts against all sentinels. They may have been set up anew, and count from the beginning. They tell each other of a
// failover within seconds.
const amnesia = 15 * time.Second

// straggling is how long the others are waited for once most have answered. A sentinel that hangs holds nobody up, and the one that knows most may come last.
const straggling = 50 * time.Millisecond

func newSentinels(p *Pool) *sentinels {
	s := &sentinels{options: p.Redis, replicas: p.readsReplicas() || p.FollowReplicas, timeout: p.RemoteTimeout, kick: func() { p.watch.kicked.Give() }}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	for _, address := range p.Redis.InitAddress {
		s.know(address)
	}
	return s
}

func (s *sentinels) know(address string) {
	if !slices.ContainsFunc(s.known, func(other *sentinel) bool { return other.address == address }) {
		s.known = append(s.known, &sentinel{address: address})
	}
}

func (s *sentinels) option([]string) rueidis.ClientOption {
	return s.successor.leading(withoutReplicas(s.options))
}

func (s *sentinels) kind() topologyKind { return kindSentinel }

// ask returns the primary as the owner of all keys.
func (s *sentinels) ask(ctx context.Context, _ *primaries) (tracking.Topology, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	type answer struct {
		naming
		err error
	}
	answers := make(chan answer, len(s.known))
	asked := 0
	for _, one := range s.known {
		if !one.mu.TryLock() {
			continue // it has not answered the last question yet
		}
		asked++
		s.running.Go(func() {
			defer one.mu.Unlock()
			named, err := s.askOne(ctx, one)
			if err != nil {
				err = fmt.Errorf("sentinel %s: %w", one.address, err)
			}
			answers <- answer{named, err}
		})
	}
	var best answer
	var failures []error
	said, most := 0, len(s.known)/2+1
	enough := ctx
	for range asked {
		var a answer
		select {
		case a = <-answers:
		case <-enough.Done():
			a.err = context.Cause(enough)
		}
		if a.err != nil {
			failures = append(failures, a.err)
		} else if said++; said == 1 || a.epoch > best.epoch {
			best = a
		}
		if said == most {
			var done context.CancelFunc
			enough, done = context.WithTimeout(ctx, straggling)
			defer done()
		}
	}
	if said == 0 {
		return tracking.Topology{}, s.trouble(failures)
	}
	for _, address := range best.others {
		s.know(address)
	}
	now := time.Now()
	if best.epoch >= s.named.epoch || now.Sub(s.confirmed) > amnesia && said >= most {
		s.named, s.confirmed = best.naming, now
		s.successor.named(best.primary)
	}
	return tracking.Topology{Slots: []tracking.SlotRange{{
		Last: tracking.Slots - 1, Primary: tracking.Node{Address: s.named.primary}, Replicas: s.named.replicas,
	}}}, nil
}

// errUnknownMaster is the answer of a sentinel that does not know the name.
var errUnknownMaster = errors.New("the sentinel knows no primary of this name")

// askOne asks one sentinel. ctx ends the wait of the caller. The timeout of the dialer of the sentinel ends what goes on after that.
func (s *sentinels) askOne(ctx context.Context, one *sentinel) (naming, error) {
	if one.client == nil {
		client, err := rueidis.NewClient(s.optionFor(one.address))
		if err != nil {
			if client != nil {
				client.Close()
			}
			return naming{}, err
		}
		one.client = client
	}
	s.listen(one)
	ask := func(what string) rueidis.Completed {
		return one.client.B().Arbitrary("SENTINEL", what, s.options.Sentinel.MasterSet).Build()
	}
	questions := rueidis.Commands{ask("GET-MASTER-ADDR-BY-NAME"), ask("MASTER"), ask("SENTINELS")}
	if s.replicas {
		questions = append(questions, ask("REPLICAS"))
	}
	results := one.client.DoMulti(ctx, questions...)
	address, err := results[0].AsStrSlice()
	if rueidis.IsRedisNil(err) {
		return naming{}, errUnknownMaster
	}
	state, stateErr := results[1].AsStrMap()
	others, othersErr := results[2].ToArray()
	if err = errors.Join(err, stateErr, othersErr); err != nil {
		return naming{}, err
	}
	epoch, err := strconv.ParseInt(state["config-epoch"], 10, 64)
	if err != nil || len(address) != 2 {
		return naming{}, fmt.Errorf("it names the primary %q with the configuration epoch %q", address, state["config-epoch"])
	}
	named := naming{epoch: epoch, primary: net.JoinHostPort(address[0], address[1])}
	for _, other := range others {
		if fields, err := other.AsStrMap(); err == nil && fields["ip"] != "" {
			named.others = append(named.others, net.JoinHostPort(fields["ip"], fields["port"]))
		}
	}
	if s.replicas {
		named.replicas, err = readable(results[3])
	}
	return named, err
}

// readable returns the replicas in an answer that the sentinel reaches and that reach their primary.
func readable(answer rueidis.RedisResult) (nodes []tracking.Node, err error) {
	replicas, err := answer.ToArray()
	if err != nil {
		return nil, err
	}
	for _, replica := range replicas {
		fields, err := replica.AsStrMap()
		if err == nil && fields["flags"] == "slave" && fields["master-link-status"] == "ok" {
			nodes = append(nodes, tracking.Node{Address: net.JoinHostPort(fields["ip"], fields["port"])})
		}
	}
	slices.SortFunc(nodes, compareAddress)
	return nodes, nil
}

// listen subscribes to the failovers that a sentinel announces, unless that is done. Each question tries it again.
func (s *sentinels) listen(one *sentinel) {
	if !one.listening.CompareAndSwap(false, true) {
		return
	}
	client := one.client
	s.running.Go(func() {
		defer one.listening.Store(false)
		_ = client.Receive(s.ctx, client.B().Subscribe().Channel("+switch-master").Build(), func(rueidis.PubSubMessage) { s.kick() })
	})
}

// trouble is the error if no sentinel has said anything of use.
func (s *sentinels) trouble(failures []error) error {
	name := s.options.Sentinel.MasterSet
	if slices.ContainsFunc(failures, func(err error) bool { return errors.Is(err, errUnknownMaster) }) {
		return WrongOption{"Redis.Sentinel.MasterSet", fmt.Sprintf(
			"the sentinels at %q know no primary %q: correct Options.Redis.Sentinel.MasterSet (SENTINEL MASTERS lists the names)", s.options.InitAddress, name)}
	}
	return fmt.Errorf("no sentinel at %q says which server is the primary %q: start them, or correct Options.Redis.InitAddress and Sentinel: %w",
		s.options.InitAddress, name, errors.Join(failures...))
}

// optionFor says how to connect to one sentinel, as rueidis does.
func (s *sentinels) optionFor(address string) rueidis.ClientOption {
	option := withoutReplicas(s.options)
	option.InitAddress = []string{address}
	option.Username, option.Password, option.ClientName = option.Sentinel.Username, option.Sentinel.Password, option.Sentinel.ClientName
	option.Dialer, option.TLSConfig = option.Sentinel.Dialer, option.Sentinel.TLSConfig
	option.SelectDB = 0
	option.Sentinel = rueidis.SentinelOption{}
	option.ForceSingleClient = true
	option.ClientSetInfo = rueidis.DisableClientSetInfo
	option.PipelineMultiplex = -1
	option.RingScaleEachConn = 3
	option.ReadBufferEachConn, option.WriteBufferEachConn = 4096, 4096
	return option
}

// close ends the connections. Nobody may be asking.
func (s *sentinels) close() {
	s.cancel()
	s.running.Wait()
	for _, one := range s.known {
		if one.client != nil {
			one.client.Close()
		}
	}
}
