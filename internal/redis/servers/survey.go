package servers

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/topology"
	"github.com/go-nearcache/nearcache/tracking"
)

// A Survey says where the keys are, according to the servers themselves.
// The routing may be older, and lacks a primary that imports its first slot.
type Survey struct {
	topology.Layout
	Servers []*Server // one for each of Layout.Holders
	Err     error     // why some servers have not answered

	pool    *Pool
	asked   []*Server
	visited []*Server // those of asked that are not in the routing
	reports map[*Server]*topology.Report
}

var errNoHolder = errors.New("nearcache: no known primary owns slots")

// Survey asks every primary that may hold keys. unused is a key prefix that the user may delete, and that no key has.
// The survey has a holder or an error. The caller must close it.
func (p *Pool) Survey(ctx context.Context, unused string) *Survey {
	next, err := p.Every()
	v := &Survey{Err: err, pool: p, reports: make(map[*Server]*topology.Report)}
	for len(next) > 0 {
		v.ask(ctx, next, unused)
		next = v.visitOthers()
	}
	v.summarize()
	if len(v.visited) > 0 || !v.Unknown.Empty() {
		p.Refresh()
	}
	return v
}

// ask collects the reports of some servers, in parallel.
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

// find returns the server that was asked as a node, or nil.
func (v *Survey) find(node tracking.Node) *Server {
	for _, s := range v.asked {
		if node.ID != "" && s.Node.ID == node.ID || node.ID == "" && s.Node.Address == node.Address {
			return s
		}
	}
	return nil
}

// unclaimed returns the slots that have an owner in some report, but none that has answered.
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

// visitOthers returns servers for the targets of migrations and the owners of unclaimed slots that were not asked yet.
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

// summarize turns the reports into the layout.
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
		_ = s.close(ctx) // it has no goroutines to wait for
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
	if report.Process == "" { // valid only in this process, and until the next reconnect
		report.Process = fmt.Sprint(processID, " ", s.Node.Address, " ", s.Status().Reconnects)
	}
	return report, nil
}
