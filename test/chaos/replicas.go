package main

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A replicasDeployment is a sentinelDeployment whose replicas tell the nodes what changes. One node reads a replica as well. Each node has wires of its own to
// each server, and so what befalls the network of a single server befalls them, too.
type replicasDeployment struct {
	sentinelDeployment
	network *fleet // its wires alone: those of the first node to each server, of the second …

	otherShard *redistest.Server // a primary without keys, which the sentinels and the nodes do not know
	onDial     *atomic.Pointer[dialHook]
}

func runReplicas(ctx context.Context) (d replicasDeployment, err error) {
	s, err := redistest.RunSentinel(ctx, redistest.SentinelConfig{Replicas: 2, DetectsFailures: true})
	if err != nil {
		return d, err
	}
	d = replicasDeployment{sentinelDeployment: sentinelDeployment{s}, network: new(fleet), onDial: new(atomic.Pointer[dialHook])}
	if d.otherShard, err = redistest.Run(ctx, redistest.Config{Settings: []string{"repl-diskless-sync-delay 0"}}); err != nil {
		return d, errors.Join(err, s.Close())
	}
	for range topologyBounds {
		for _, server := range s.Servers {
			var w nodeWires
			for name, one := range map[string]**wire{"data": &w.data, "link": &w.link} {
				if *one, err = newWire(name, rig.Loopback, server.Addr); err != nil {
					return d, errors.Join(err, d.Close())
				}
			}
			d.network.wires = append(d.network.wires, w)
		}
	}
	return d, nil
}

func (d replicasDeployment) Close() error {
	err := errors.Join(d.sentinelDeployment.Close(), d.otherShard.Close())
	for _, w := range d.network.wires {
		for _, one := range []*wire{w.data, w.link} {
			if one != nil {
				err = errors.Join(err, one.close())
			}
		}
	}
	return err
}

// optionOf is how a node connects: to the servers by its wires, to the sentinels without.
func (d replicasDeployment) optionOf(node int) rueidis.ClientOption {
	option := d.option()
	option.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, secure *tls.Config) (net.Conn, error) {
		for i, server := range d.Servers {
			if server.Addr() != address {
				continue
			}
			if hook := d.onDial.Load(); hook != nil {
				if err := (*hook)(node, server); err != nil {
					return nil, err
				}
			}
			return d.network.wires[node*len(d.Servers)+i].addresses().dial(ctx, address, dialer, secure)
		}
		return dialer.DialContext(ctx, "tcp", address)
	}
	return option
}

// onNetwork does what befalls the network of a single server to all wires of one node.
func (d replicasDeployment) onNetwork(kind string) topologyFault {
	return topologyFault{"network: " + kind, func(ctx context.Context, f *topologyFleet) (err error) {
		e := event{Kind: kind, Dice: f.pick.rng.Uint64()}
		node := f.pick.rng.IntN(len(topologyBounds))
		var heals []func(context.Context) error
		for i := range d.Servers {
			e.Node = node*len(d.Servers) + i
			heal, failure := faultOf(kind)(ctx, d.network, e)
			err = errors.Join(err, failure)
			if heal != nil {
				heals = append(heals, heal)
			}
		}
		if len(heals) > 0 {
			time.Sleep(time.Duration(100+f.pick.rng.IntN(2000)) * time.Millisecond)
		}
		for _, heal := range heals {
			err = errors.Join(err, heal(ctx))
		}
		return err
	}}
}

// replicas returns the primary and the others.
func (d replicasDeployment) replicas(ctx context.Context) (primary *redistest.Server, replicas []*redistest.Server, err error) {
	primary, err = d.Primary(ctx)
	replicas = slices.DeleteFunc(slices.Clone(d.Servers), func(s *redistest.Server) bool { return s == primary })
	return primary, replicas, err
}

// toReplica makes a fault of something that is done to one replica.
func (d replicasDeployment) toReplica(kind string, do func(ctx context.Context, f *topologyFleet, primary, replica *redistest.Server) error) topologyFault {
	return topologyFault{kind, func(ctx context.Context, f *topologyFleet) error {
		primary, replicas, err := d.replicas(ctx)
		if err != nil {
			return err
		}
		return do(ctx, f, primary, replicas[f.pick.rng.IntN(len(replicas))])
	}}
}

func (d replicasDeployment) faults() []topologyFault {
	faults := d.sentinelDeployment.faults()
	for _, kind := range networkFaults() {
		faults = append(faults, d.onNetwork(kind))
	}
	return append(faults,
		d.toReplica("replica behind for a while", func(_ context.Context, f *topologyFleet, _, replica *redistest.Server) error {
			if err := replica.Pause(); err != nil {
				return err
			}
			time.Sleep(time.Duration(100+f.pick.rng.IntN(1500)) * time.Millisecond)
			return replica.Resume()
		}),
		topologyFault{"all replicas behind for a while", func(ctx context.Context, f *topologyFleet) (err error) {
			_, replicas, err := d.replicas(ctx)
			for _, replica := range replicas {
				err = errors.Join(err, replica.Pause())
			}
			time.Sleep(time.Duration(100+f.pick.rng.IntN(1500)) * time.Millisecond)
			for _, replica := range replicas {
				err = errors.Join(err, replica.Resume())
			}
			return err
		}},
		d.toReplica("replicas cut off from the primary", func(ctx context.Context, _ *topologyFleet, primary, _ *redistest.Server) error {
			return primary.Command(ctx, "CLIENT", "KILL", "TYPE", "REPLICA").Error()
		}),
		d.toReplica("replicas synchronised fully", func(ctx context.Context, f *topologyFleet, primary, replica *redistest.Server) error {
			loading := []string{"disabled", "swapdb"}[f.pick.rng.IntN(2)]
			return errors.Join(replica.Command(ctx, "CONFIG", "SET", "repl-diskless-load", loading).Error(),
				primary.Command(ctx, "DEBUG", "CHANGE-REPL-ID").Error(), primary.Command(ctx, "CLIENT", "KILL", "TYPE", "REPLICA").Error())
		}),
		d.toReplica("replica killed", func(ctx context.Context, f *topologyFleet, _, replica *redistest.Server) error {
			replica.Kill()
			time.Sleep(time.Duration(f.pick.rng.IntN(1500)) * time.Millisecond)
			return replica.Restart(ctx)
		}),
		topologyFault{"no beats for a while", func(ctx context.Context, f *topologyFleet) error {
			primary, _, err := d.replicas(ctx)
			if err != nil {
				return err
			}
			milliseconds := 200 + f.pick.rng.IntN(2000)
			const take = "for _, lease in ipairs(redis.call('KEYS', 'nearcache:beat.*')) do redis.call('SET', lease, 'nobody', 'PX', ARGV[1]) end"
			err = primary.Command(ctx, "EVAL", take, "0", strconv.Itoa(milliseconds)).Error()
			if rueidis.IsRedisNil(err) {
				err = nil
			}
			time.Sleep(time.Duration(milliseconds) * time.Millisecond)
			return err
		}},
		d.toReplica("replica detached for a while", func(ctx context.Context, f *topologyFleet, primary, replica *redistest.Server) error {
			if err := replica.Command(ctx, "REPLICAOF", "NO", "ONE").Error(); err != nil {
				return err
			}
			time.Sleep(time.Duration(f.pick.rng.IntN(1000)) * time.Millisecond)
			return replicate(ctx, replica, primary)
		}),
		topologyFault{"replica stalled during a switch", d.stallDuringSwitch},
		topologyFault{"replica moved to another shard", d.moveToAnotherShard},
	)
}
