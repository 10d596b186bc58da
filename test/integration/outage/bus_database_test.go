package outage_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestPubSubSeparatesDatabases(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	nodes := []struct {
		database int
		join     bool
		hears    []string
	}{
		{0, false, []string{"0", "1", "3"}},
		{0, false, []string{"0", "1", "3"}},
		{3, false, []string{"2", "3"}},
		{5, true, []string{"0", "1", "2", "3"}},
	}
	var buses []*broadcast.Bus
	var recorders []*broadcasttest.Recorder
	for _, node := range nodes {
		options := broadcast.RedisOptions{Client: server.ClientOption(), JoinDatabases: node.join}
		options.Client.SelectDB = node.database
		options.Client.Dialer.Timeout, options.Client.ConnWriteTimeout = Patience, Patience
		transport, err := broadcast.NewRedisPubSub(options)
		Check(t, err)
		bus, err := broadcast.New(broadcast.Options{Transport: transport})
		Check(t, err)
		t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
		r := broadcasttest.NewRecorder(nil)
		_, err = bus.Subscribe(Bounded(t), "topic", r.Handler(), broadcast.ReceiveOwn())
		Check(t, err)
		buses, recorders = append(buses, bus), append(recorders, r)
	}
	for i, bus := range buses {
		Check(t, bus.Publish(Bounded(t), broadcast.Message{Topic: "topic", Type: fmt.Sprint(i)}))
	}
	for i, r := range recorders {
		var heard []string
		r.Await(t, Patience, "the last message", func() bool {
			heard = nil
			for _, m := range r.Messages() {
				heard = append(heard, m.Type)
			}
			return slices.Contains(heard, "3")
		})
		if !slices.Equal(heard, nodes[i].hears) || len(r.Gaps()) > 0 {
			t.Errorf("node %d heard %v with the gaps %v, want %v", i, heard, r.Gaps(), nodes[i].hears)
		}
	}
	if got := buses[0].Capabilities().Address; got != server.Addr() {
		t.Errorf("the broker's address is %q", got)
	}
	_, err := broadcast.NewRedisStreams(broadcast.RedisStreamsOptions{RedisOptions: broadcast.RedisOptions{Client: server.ClientOption(), JoinDatabases: true}})
	Mentions(t, err, "JoinDatabases", "SelectDB")
}
