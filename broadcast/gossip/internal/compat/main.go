// Command compat checks that gossip nodes of a release and of the working tree form one fleet and get each other's
// messages. scripts/compat runs it.
//
//	compat PROGRAM PROGRAM…      runs one node with each build of this command; the first is the seed of all
//	compat -node ADDRESS SEED N  runs one node of a fleet of N
//
// The command is compiled against both versions, so it may use only the API that both have.
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/gossip"
)

const messages = 200 // how many data messages each node sends

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var err error
	if args := os.Args[1:]; len(args) == 4 && args[0] == "-node" {
		err = node(ctx, args[1], args[2], args[3])
	} else {
		err = together(ctx, args)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "gossip compat:", err)
		os.Exit(1)
	}
}

func together(ctx context.Context, programs []string) error {
	addresses, err := freeAddresses(len(programs))
	if err != nil {
		return err
	}
	failures := make([]error, len(programs))
	var nodes sync.WaitGroup
	for i, program := range programs {
		nodes.Go(func() {
			c := exec.CommandContext(ctx, program, "-node", addresses[i], addresses[0], strconv.Itoa(len(programs)))
			c.Stdout, c.Stderr = os.Stdout, os.Stderr
			if err := c.Run(); err != nil {
				failures[i] = fmt.Errorf("node %d, of %s: %w", i, program, err)
			}
		})
	}
	nodes.Wait()
	return errors.Join(failures...)
}

// freeAddresses returns count distinct loopback addresses with free ports. It keeps each port open until it has all of
// them, because the system may hand out a closed port again.
func freeAddresses(count int) (addresses []string, err error) {
	for range count {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer func() { _ = l.Close() }()
		addresses = append(addresses, l.Addr().String())
	}
	return addresses, nil
}

// node runs one gossip node. It sends its messages once it knows all members, and returns when it has received every
// other node's messages.
func node(ctx context.Context, address, seed, count string) error {
	others, err := strconv.Atoi(count)
	if err != nil {
		return err
	}
	others--
	transport, err := gossip.New(gossip.Options{Bind: address, Seeds: []string{seed}})
	if err != nil {
		return err
	}
	bus, err := broadcast.New(broadcast.Options{Transport: transport, Origin: address})
	if err != nil {
		return err
	}
	defer func() { _ = bus.Close(ctx) }()

	var mu sync.Mutex
	got, gaps := make(map[string]int), 0
	complete := make(chan struct{}, 3) // one signal for each topic, when all its messages have arrived
	listen := func(topic string, each int) error {
		_, err := bus.Subscribe(ctx, topic, broadcast.Handler{
			Message: func(_ context.Context, m broadcast.Message) error {
				mu.Lock()
				defer mu.Unlock()
				if m.Origin == address {
					return nil
				}
				if got[topic+m.Origin]++; got[topic+m.Origin] == each {
					if got[topic]++; got[topic] == others {
						complete <- struct{}{}
					}
				}
				return nil
			},
			Gap: func(_ context.Context, g broadcast.Gap) {
				mu.Lock()
				defer mu.Unlock()
				if g.Reason == broadcast.SeqHole || g.Reason == broadcast.Overflow {
					gaps++
				}
			},
		})
		return err
	}
	wait := func(what string) error {
		select {
		case <-complete:
			return nil
		case <-ctx.Done():
			mu.Lock()
			defer mu.Unlock()
			return fmt.Errorf("waited for %s, with members %v and messages %v", what, transport.Members(), got)
		}
	}
	send := func(topic string, count int) error {
		for range count {
			if err := bus.Publish(ctx, broadcast.Message{Topic: topic}); err != nil {
				return err
			}
		}
		return nil
	}

	for _, topic := range []struct {
		name string
		each int
	}{{"ready", 1}, {"data", messages}, {"done", 1}} {
		if err := listen(topic.name, topic.each); err != nil {
			return err
		}
	}
	for look := time.NewTicker(20 * time.Millisecond); len(transport.Members()) <= others; {
		select {
		case <-look.C:
		case <-ctx.Done():
			return wait("the others")
		}
	}
	// A node that has not joined yet misses messages. So repeat "ready" until all other nodes are ready, and then send
	// it once more for the late ones.
	for said := time.NewTicker(100 * time.Millisecond); len(complete) == 0 && ctx.Err() == nil; <-said.C {
		if err := send("ready", 1); err != nil {
			return err
		}
	}
	if err := errors.Join(wait("the others to be ready"), send("ready", 1), send("data", messages)); err != nil {
		return err
	}
	if err := errors.Join(wait("their messages"), send("done", 1)); err != nil {
		return err
	}
	if err := wait("the others to be done"); err != nil {
		return err
	}
	mu.Lock()
	defer mu.Unlock()
	if gaps > 0 {
		return fmt.Errorf("%d gaps among messages that all came", gaps)
	}
	return nil
}
