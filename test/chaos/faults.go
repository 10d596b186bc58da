package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/forward"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A fault does its harm and returns what heals it: nil if it is over at once.
type fault func(ctx context.Context, f *fleet, e event) (heal func(context.Context) error, err error)

// faultLimit is how long a fault or its healing may take besides its length.
const faultLimit = 20 * time.Second

// A namedFault is a fault as the schedule knows it.
type namedFault struct {
	kind string
	do   fault
}

func networkFaults() []string { return kinds(onNetwork) }
func serverFaults() []string  { return kinds(onServer) }
func processFaults() []string { return kinds(slices.Concat(onProcess, onWriter)) }

func kinds(faults []namedFault) (names []string) {
	for _, fault := range faults {
		names = append(names, fault.kind)
	}
	return names
}

// faultOf returns a fault by its kind.
func faultOf(kind string) fault {
	for _, faults := range [][]namedFault{onNetwork, onServer, onProcess, onWriter, onName, moves, onVisitor, onDatabase, onBroker} {
		for _, fault := range faults {
			if fault.kind == kind {
				return fault.do
			}
		}
	}
	panic("chaos: there is no fault " + kind)
}

// onNetwork lists what befalls the ways of one node to Redis.
var onNetwork = []namedFault{
	{"latency", impairment(func(n int) forward.Fault {
		return forward.Fault{Latency: milliseconds(1 + n%200), Jitter: milliseconds(n % 50)}
	}, up, down)},
	{"late pushes", impairment(func(n int) forward.Fault { return forward.Fault{Latency: milliseconds(200 + n%2500)} }, down)},
	{"bandwidth", impairment(func(n int) forward.Fault { return forward.Fault{Rate: 1000 * (1 + n%64)} }, up, down)},
	{"slicer", impairment(func(n int) forward.Fault {
		return forward.Fault{Slice: 14, SlicePause: time.Duration(n%300) * time.Microsecond}
	}, up, down)},
	{"reset", impairment(func(n int) forward.Fault { return forward.Fault{Reset: true, Latency: milliseconds(n % 50)} }, down)},
	{"black hole to Redis", impairment(blackHole, up)},
	{"black hole from Redis", impairment(blackHole, down)},
	{"black hole", impairment(blackHole, up, down)},
	{"refused connections", func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		return onWires(f.wiresOf(e), func(w *wire) error { return w.refuse(ctx) }, (*wire).accept)
	}},
	{"cut connections", func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		accept, err := onWires(f.wiresOf(e), func(w *wire) error { return w.refuse(ctx) }, (*wire).accept)
		return nil, errors.Join(err, accept(ctx))
	}},
}

// wiresOf returns the ways that an event hits: the link, the data, or both.
func (f *fleet) wiresOf(e event) []*wire {
	switch w := f.wires[e.Node]; e.Dice % 4 {
	case 0:
		return []*wire{w.link, w.data}
	case 1:
		return []*wire{w.data}
	default:
		return []*wire{w.link}
	}
}

func blackHole(int) forward.Fault { return forward.Fault{BlackHole: true} }

func milliseconds(n int) time.Duration { return time.Duration(n) * time.Millisecond }

// strength is the number, never negative, by which a fault of the network chooses its parameters.
func (e event) strength() int { return int(e.Dice >> 32 & math.MaxInt32) }

// impairment is a fault that impairs the wires of its event.
func impairment(choose func(strength int) forward.Fault, directions ...forward.Direction) fault {
	return func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		impair := func(w *wire) error { return w.impair(ctx, choose(e.strength()), directions...) }
		return onWires(f.wiresOf(e), impair, (*wire).cure)
	}
}

// onWires does harm to each wire, and returns what heals those that it was done to.
func onWires(wires []*wire, harm func(*wire) error, heal func(*wire, context.Context) error) (func(context.Context) error, error) {
	var harmed []*wire
	all := func(ctx context.Context) (err error) {
		for _, w := range harmed {
			err = errors.Join(err, heal(w, ctx))
		}
		return err
	}
	for _, w := range wires {
		if err := harm(w); err != nil {
			return all, err
		}
		harmed = append(harmed, w)
	}
	return all, nil
}

// onServer lists what befalls Redis, one after the other.
var onServer = []namedFault{
	{"links killed", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		return nil, f.killLinks(ctx)
	}},
	{"all clients killed", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		return nil, f.killClients(ctx)
	}},
	{"server stopped", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		return rig.Freeze(ctx, f.primary())
	}},
	{"server killed, data kept", func(_ context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		f.primary().Kill()
		return func(ctx context.Context) error { return f.started(ctx, f.primary().Restart(ctx)) }, nil
	}},
	{"server killed, data lost", lossy(func(_ context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		loss := f.oracle.BeginLoss()
		f.primary().Kill()
		return func(ctx context.Context) error {
			err := f.primary().RestartEmpty(ctx)
			loss.End(err == nil)
			if err := f.started(ctx, err); err != nil {
				return err
			}
			return f.writers.restock(ctx)
		}, nil
	})},
	{"server shut down", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		if err := f.primary().Shutdown(ctx); err != nil {
			return nil, err
		}
		return func(ctx context.Context) error { return f.started(ctx, f.primary().Restart(ctx)) }, nil
	}},
	{"data reloaded", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		return nil, f.do(ctx, "DEBUG", "RELOAD")
	}},
	{"FLUSHALL", lossy(func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		loss := f.oracle.BeginLoss()
		err := f.do(ctx, "FLUSHALL", []string{"SYNC", "ASYNC"}[e.Dice%2])
		loss.End(err == nil)
		return f.writers.restock, err
	})},
	{"FLUSHDB of another database", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		option := f.primary().AdminOption()
		option.SelectDB = 1
		client, err := rueidis.NewClient(option)
		if err != nil {
			return nil, err
		}
		defer client.Close()
		return nil, client.Do(ctx, client.B().Flushdb().Build()).Error()
	}},
	{"eviction", lossy(func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		info, err := f.primary().Command(ctx, "INFO", "memory").ToString()
		if err != nil {
			return nil, err
		}
		used, err := strconv.Atoi(redistest.InfoField(info, "used_memory"))
		if err != nil {
			return nil, err
		}
		loss := f.oracle.BeginLoss()
		heal := func(ctx context.Context) error {
			err := f.do(ctx, "CONFIG", "SET", "maxmemory", "0")
			loss.End(false)
			return err
		}
		policy := []string{"allkeys-lru", "allkeys-random", "allkeys-lfu"}[e.Dice%3]
		return heal, f.do(ctx, "CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", strconv.Itoa(used-used/16))
	})},
	{"tracking table full", fillTrackingTable},
	{"server killed, queue full", overflowQueue},
	{"output buffer limit", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		heal := func(ctx context.Context) error {
			return f.do(ctx, "CONFIG", "SET", "client-output-buffer-limit", "normal 0 0 0")
		}
		if err := f.do(ctx, "CONFIG", "SET", "client-output-buffer-limit", "normal 262144 0 0"); err != nil {
			return heal, err
		}
		return heal, f.bulk(ctx)
	}},
	{"slow consumer", func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		link := f.wires[e.Node].link
		if err := link.impair(ctx, forward.Fault{Rate: 1000 * (100 + e.strength()%400)}, down); err != nil {
			return nil, err
		}
		return link.cure, f.bulk(ctx)
	}},
	{"100,000-key script", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		return nil, f.bulk(ctx)
	}},
	{"clients paused", pause("ALL")},
	{"writes paused", pause("WRITE")},
	{"busy script", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		return rig.RunBusyScript(ctx, f.primary())
	}},
	{"expiry storm", func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		return nil, f.writers.storm(ctx, e.Length/2+time.Millisecond)
	}},
	{"rights revoked", func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		rights := [][]string{{"-client|tracking"}, {"-role"}, {"-get", "-mget", "-pttl"}, {"-set", "-del", "-eval", "-evalsha"}, {"-@all"}}[e.Dice%5]
		err := f.everywhere(ctx, append([]string{"ACL", "SETUSER", nodeUser}, rights...)...)
		if err == nil && e.Dice%2 == 0 {
			err = f.killLinks(ctx)
		}
		return f.restoreUser, err
	}},
	{"user deleted", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		return f.restoreUser, f.everywhere(ctx, "ACL", "DELUSER", nodeUser)
	}},
	{"password rotated", func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		password := fmt.Sprintf("password-%d", e.Dice)
		rotate := func(ctx context.Context) error {
			if err := f.everywhere(ctx, "ACL", "SETUSER", nodeUser, "resetpass", ">"+password); err != nil || e.Dice%4 < 2 {
				return err
			}
			return f.everywhere(ctx, "CLIENT", "KILL", "USER", nodeUser)
		}
		hand := func(context.Context) error { return f.setPassword(password) }
		if e.Dice%2 == 0 {
			return hand, rotate(ctx)
		}
		return rotate, hand(ctx)
	}},
}

func pause(what string) fault {
	return func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		return rig.PauseClients(ctx, f.primary(), e.Length, what)
	}
}

// onProcess lists what befalls a process.
var onProcess = []namedFault{
	{"node stopped", func(_ context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		return func(context.Context) error { return f.child.resume() }, f.child.stop()
	}},
	{"half-open connections", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		return f.cable.pull(ctx)
	}},
	{"garbage collected", func(ctx context.Context, _ *fleet, _ event) (func(context.Context) error, error) {
		ctx, stop := context.WithCancel(ctx)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			var garbage []*[64]*int
			for n := 1; ctx.Err() == nil; n++ {
				for range 1 << 12 {
					garbage = append(garbage, new([64]*int))
				}
				if n%8 == 0 {
					runtime.GC()
					runtime.KeepAlive(garbage)
					garbage = nil
				}
				time.Sleep(4 * time.Millisecond)
			}
		}()
		return func(context.Context) error {
			stop()
			<-ended
			return nil
		}, nil
	}},
}

// do sends a command to the primary as the administrator.
func (f *fleet) do(ctx context.Context, command ...string) error {
	return rig.Do(ctx, f.primary(), command...)
}

// everywhere sends a command to all servers.
func (f *fleet) everywhere(ctx context.Context, command ...string) error {
	return rig.Everywhere(ctx, f.servers, command...)
}

// settle cuts all connections at Redis when no fault is left and the nodes have delivered what had failed. Then nothing that was sent before can still
// take effect.
func (f *fleet) settle(ctx context.Context) error {
	if f.broker != nil {
		if err := f.awaitAnnounced(ctx); err != nil {
			return err
		}
	}
	began := oracle.Now()
	if err := f.killClients(ctx); err != nil {
		return err
	}
	f.oracle.Settle(began)
	return nil
}

func (f *fleet) killClients(ctx context.Context) error {
	return f.everywhere(ctx, "CLIENT", "KILL", "TYPE", "normal")
}

// started finishes a restart: the server has the users of its configuration file again.
func (f *fleet) started(ctx context.Context, err error) error {
	if err != nil {
		return err
	}
	return f.restoreUser(ctx)
}

func (f *fleet) restoreUser(ctx context.Context) error {
	return f.everywhere(ctx, "ACL", "SETUSER", nodeUser, "reset", "on", ">"+f.login.Get(), "~*", "&*", "+@all")
}

func (f *fleet) killLinks(ctx context.Context) (err error) {
	for _, s := range f.servers {
		err = errors.Join(err, rig.KillClients(ctx, s, "t"))
	}
	return err
}

// bulk shares its connection with writers, whose timeouts may close it.
func (f *fleet) bulk(ctx context.Context) error {
	return rig.Retry(ctx, func() error { return f.writers.bulk(ctx, f.bulkPicker) })
}

// setPassword hands a password to all nodes.
func (f *fleet) setPassword(password string) error {
	f.login.Set(password)
	return f.child.tell(instruction{Password: password})
}
