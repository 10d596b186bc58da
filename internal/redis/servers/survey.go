package servers

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/wire/conn"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/tracking"
)

// A Survey says which primaries hold the keys of each slot, according to the servers themselves. Deleting a prefix
// needs that, because the routing may be outdated, and lacks a primary that is importing its first slot.
type Survey struct {
	topology.Layout
	Servers []*Server // one for each of Layout.Holders
	Err     error     // why some servers have not answered

	pool    *Pool
	asked   []*Server
	visited []*Server // the asked servers that are not in the routing; Close closes them
	reports map[*Server]*topology.Report
}

var errNoHolder = errors.New("nearcache: no known primary owns slots")

// Survey asks every primary that may hold keys for its slots. unused is a prefix for test keys: the user may delete
// keys under it, and none exists. The result has at least one holder, or else an error. The caller must close it.
func (p *Pool) Survey(ctx context.Context, unused string) *Survey {
	next, err := p.Every()
	v := &Survey{Err: err, pool: p, reports: make(map[*Server]*topology.Report)}
	for len(next) > 0 {
		v.ask(ctx, next, unused)
		next = v.visitOthers()
	}
	v.summarize()
	if len(v.visited) > 0 || !v.Unknown.Empty() {
		p.Refresh("a scan has found an unknown owner of slots")
	}
	return v
}

// ask asks some servers in parallel which slots they own or are migrating, and stores their reports.
func (v *Survey) ask(ctx context.Context, some []*Server, unused string) {
	v.asked = append(v.asked, some...)
	var mu sync.Mutex
	err := InParallel(some, func(s *Server) error {
		report, err := s.report(ctx, unused)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		v.reports[s] = report
		return nil
	})
	v.Err = errs.Join(v.Err, err)
}

// find returns the Server through which a cluster node was asked, or nil if the node was not asked.
func (v *Survey) find(node tracking.Node) *Server {
	for _, s := range v.asked {
		if node.ID != "" && s.Node.ID == node.ID || node.ID == "" && s.Node.Address == node.Address {
			return s
		}
	}
	return nil
}

// unclaimed returns the slots that some report assigns to a node, but that no answering node claims as its own.
func (v *Survey) unclaimed() *topology.SlotSet {
	var assigned, claimed topology.SlotSet
	for _, report := range v.reports {
		claimed.Merge(&report.Owned)
		for _, slots := range report.Owners {
			assigned.Merge(slots)
		}
	}
	return assigned.Without(&claimed)
}

// visitOthers returns temporary Servers for the nodes that must be asked too: the targets of migrations, and the owners
// of unclaimed slots.
func (v *Survey) visitOthers() (added []*Server) {
	visit := func(node tracking.Node) {
		known := v.find(node) != nil || slices.ContainsFunc(added, func(s *Server) bool { return s.Node == node })
		if node.Address != "" && !known {
			added = append(added, v.pool.newPrimary(node, true))
		}
	}
	unclaimed := v.unclaimed()
	for _, report := range v.reports {
		for node := range report.Targets {
			visit(node)
		}
		for node, slots := range report.Owners {
			if slots.Overlaps(unclaimed) {
				visit(node)
			}
		}
	}
	v.visited = append(v.visited, added...)
	return added
}

// summarize fills in the survey's Layout and Servers from the servers' reports.
func (v *Survey) summarize() {
	v.Unknown = *v.unclaimed()
	for _, report := range v.reports {
		for node, slots := range report.Targets {
			if target := v.reports[v.find(node)]; target != nil {
				target.Imported.Merge(slots)
			} else {
				v.Unknown.Merge(slots)
			}
		}
	}
	for _, s := range v.asked {
		if report := v.reports[s]; report != nil && (!report.Owned.Empty() || !report.Imported.Empty()) {
			v.Holders = append(v.Holders, report.Holder)
			v.Servers = append(v.Servers, s)
		}
	}
	if len(v.Holders) == 0 && v.Err == nil {
		v.Err = errNoHolder
	}
}

// Close closes the connections to the servers that are not in the routing.
func (v *Survey) Close(ctx context.Context) {
	for _, s := range v.visited {
		_ = s.close(ctx) // a temporary Server has no background loops to wait for
	}
}

var processID = rand.Text()

// report asks a server which keys it holds. A server outside a cluster holds all keys while it is a primary.
func (s *Server) report(ctx context.Context, unused string) (report *topology.Report, err error) {
	redis := s.Send.Redis
	if !s.pool.Slotted() {
		report = &topology.Report{Holder: topology.Holder{Owned: *topology.AllSlots()}}
		err = s.Send.Read(conn.FromPrimary(ctx), "PING", 1, func(ctx context.Context) error {
			return redis.Do(ctx, redis.B().Ping().Build()).NonRedisError()
		})
	} else {
		err = s.Send.Read(ctx, "CLUSTER NODES", 1, func(ctx context.Context) (err error) {
			if s.inCluster() {
				report, err = topology.AskNodes(ctx, redis, s.Node)
			}
			if !s.inCluster() || reply.IsRefusal(err) {
				report, err = topology.ProbeSlots(ctx, redis, s.Node, unused)
			}
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	report.Process = s.RunID()
	if report.Process == "" { // no run ID: invent an ID that lasts until this node reconnects or exits
		report.Process = fmt.Sprint(processID, " ", s.Node.Address, " ", s.Status().Reconnects)
	}
	return report, nil
}
