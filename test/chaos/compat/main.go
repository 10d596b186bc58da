// Command compat lets nodes of the last release and of the working tree run side by side, as during a rollout, and judges what they read.
//
//	make compat DURATION=1m
//
// First a node of each leaves behind whatever a node can leave in Redis, and one of the other finds it: values, marks of absent items, tagged items, invalidated
// tags, and the lease of a load that its node did not survive. Each follows a replica by the beats that the other writes. Then two nodes of each read, load, write,
// delete and invalidate tags on one Redis, and announce changes to each other on a bus over Pub/Sub and one over Streams. One of the two follows the replica.
// A third current node has RequireKeyTracking. With SourceLag, neither stores a load just after the other's write.
// It exits with 1 if one did not understand the other.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/compat/pipe"
)

func main() {
	released := flag.String("released", "", "the program of a node of the release")
	current := flag.String("current", "", "the program of a node of the working tree")
	duration := flag.Duration("duration", time.Minute, "how long the nodes run side by side")
	flag.Parse()
	if *released == "" || *current == "" {
		fmt.Fprintln(os.Stderr, "usage: compat -released PROGRAM -current PROGRAM: scripts/compat builds both")
		os.Exit(2)
	}
	if err := run(context.Background(), *released, *current, *duration); err != nil {
		fmt.Fprintln(os.Stderr, "compat:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, released, current string, duration time.Duration) (err error) {
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Close()) }()
	replica, err := redistest.RunReplica(ctx, server, redistest.Config{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, replica.Close()) }()
	following := pipe.Setup{Redis: server.Addr(), Replica: replica.Addr()}
	programs := map[string]string{"released": released, "current": current}
	for _, pair := range [][2]string{{"released", "current"}, {"current", "released"}} {
		if err := leave(ctx, server, programs, pair[0], pair[1]); err != nil {
			return fmt.Errorf("what the %s node left and the %s one found: %w", pair[0], pair[1], err)
		}
		fmt.Printf("the %s node finds what the %s one left: values, absent items, tagged items, an invalidated tag, a lease\n", pair[1], pair[0])
		if err := shareBeats(ctx, following, programs, pair[0], pair[1]); err != nil {
			return fmt.Errorf("the beats of the %s node: %w", pair[0], err)
		}
		if err := shareLag(ctx, programs, pair[0], pair[1]); err != nil {
			return fmt.Errorf("the SourceLag of the %s node's writes: %w", pair[0], err)
		}
	}
	return together(ctx, server, following, programs, duration)
}

// shareBeats has one node follow the replica alone, so that it writes the beats, and then the other.
func shareBeats(ctx context.Context, setup pipe.Setup, programs map[string]string, writer, reader string) (err error) {
	for _, name := range []string{writer, reader} {
		m, failed := startMember(ctx, name, programs[name], 0, setup)
		if failed != nil {
			return failed
		}
		defer func() { err = errors.Join(err, m.close()) }()
		if err := m.awaitFollowing(ctx); err != nil {
			return err
		}
	}
	fmt.Printf("the %s node follows a replica by the beats of the %s one\n", reader, writer)
	return nil
}

// leave has one node leave things in Redis and the other find them.
func leave(ctx context.Context, server *redistest.Server, programs map[string]string, by, to string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	first, err := startMember(ctx, by, programs[by], 0, pipe.Setup{Redis: server.Addr()})
	if err != nil {
		return err
	}
	source := func(cache, key, value string) error {
		return server.Command(ctx, "SET", pipe.SourceKey(cache, key), value).Error()
	}
	key := func(what string) string { return by + " " + what + " 0" }
	// A short value, one with bytes that no text has, and a long one.
	values := map[string]string{"short": "v", "binary": "\u0000\u0001é", "long": strings.Repeat("long ", 20_000)}
	left := map[[2]string]string{} // by cache and key; "" is an absent item
	for what, value := range values {
		for _, cache := range []string{pipe.Loaded, pipe.Tagged} {
			left[[2]string{cache, key(what)}] = value
			err = errors.Join(err, source(cache, key(what), value))
		}
		for _, cache := range []string{pipe.Plain, pipe.JSON} {
			left[[2]string{cache, key(what)}] = value
			_, failed := first.do(ctx, pipe.Set, cache, key(what), value)
			err = errors.Join(err, failed)
		}
	}
	left[[2]string{pipe.Loaded, key("absent")}] = ""
	left[[2]string{pipe.Tagged, key("absent")}] = ""
	err = errors.Join(err, source(pipe.Loaded, key("lease"), pipe.Hang))
	if err != nil {
		first.kill()
		return err
	}
	check := func(m *member) (err error) {
		for place, want := range left {
			reply, failed := m.do(ctx, pipe.Get, place[0], place[1], "")
			if failed != nil || reply.Value != want || reply.Absent != (want == "") {
				err = errors.Join(err, fmt.Errorf("the %s node reads %.20q of %s, absent %t, %v; it should read %.20q", m.name, reply.Value, place, reply.Absent, failed, want)) //nolint:errorlint // it may be nil
			}
		}
		return err
	}
	if err := check(first); err != nil {
		first.kill()
		return err
	}
	// One tag is invalidated: whoever does not know of that reads the item from before.
	invalidated := key("invalidated")
	err = errors.Join(err, source(pipe.Tagged, invalidated, "from before"))
	_, failed := first.do(ctx, pipe.Get, pipe.Tagged, invalidated, "")
	err = errors.Join(err, failed, source(pipe.Tagged, invalidated, "from after"))
	_, failed = first.do(ctx, pipe.Invalidate, pipe.Tagged, invalidated, "")
	err = errors.Join(err, failed)
	// The source changes and nobody is told: whoever loads anew, because it does not know what it finds, shows.
	for place := range left {
		if place[0] != pipe.Plain && place[0] != pipe.JSON {
			err = errors.Join(err, source(place[0], place[1], "loaded anew"))
		}
	}
	go func() { _, _ = first.do(ctx, pipe.Get, pipe.Loaded, key("lease"), "") }() // ends with the node
	lease := "compat:loaded:" + key("lease")
	err = errors.Join(err, awaitKey(ctx, server, lease))
	first.kill()
	err = errors.Join(err, source(pipe.Loaded, key("lease"), "loaded at last"))
	if err != nil {
		return err
	}
	second, err := startMember(ctx, to, programs[to], 0, pipe.Setup{Redis: server.Addr()})
	if err != nil {
		return err
	}
	err = check(second)
	reply, failed := second.do(ctx, pipe.Get, pipe.Tagged, invalidated, "")
	if failed != nil || reply.Value != "from after" {
		err = errors.Join(err, fmt.Errorf("an invalidated tag: %q, %v", reply.Value, failed)) //nolint:errorlint // it may be nil
	}
	err = errors.Join(err, deleteTagKey(ctx, server, second, invalidated))
	err = errors.Join(err, shorten(ctx, server, lease))
	reply, failed = second.do(ctx, pipe.Get, pipe.Loaded, key("lease"), "")
	if failed != nil || reply.Value != "loaded at last" {
		err = errors.Join(err, fmt.Errorf("a dead node's lease: %q, %v", reply.Value, failed)) //nolint:errorlint // it may be nil
	}
	return errors.Join(err, second.close())
}

// deleteTagKey checks the public format of a tag's Redis key: another program deletes it, and a node loads the tag's
// item again.
func deleteTagKey(ctx context.Context, server *redistest.Server, m *member, item string) error {
	const value = "after the deletion of its tag's key"
	err := errors.Join(
		server.Command(ctx, "SET", pipe.SourceKey(pipe.Tagged, item), value).Error(),
		server.Command(ctx, "DEL", "compat:tagged:tag:"+pipe.Tag(item)).Error(),
	)
	reply, failed := m.do(ctx, pipe.Fresh, pipe.Tagged, item, "")
	if failed == nil && reply.Value != value {
		failed = fmt.Errorf("after the deletion of a tag's key, the %s node reads %q", m.name, reply.Value)
	}
	return errors.Join(err, failed)
}

// shorten makes a lease end within a second. The lease must have an end already.
func shorten(ctx context.Context, server *redistest.Server, lease string) error {
	life, err := server.Command(ctx, "PTTL", lease).AsInt64()
	if err != nil {
		return err
	}
	if life < 0 {
		return fmt.Errorf("a dead node's lease is gone or has no end: its PTTL is %d", life)
	}
	return server.Command(ctx, "PEXPIRE", lease, "1000").Error()
}

// awaitKey waits until Redis has a key.
func awaitKey(ctx context.Context, server *redistest.Server, key string) error {
	for {
		n, err := server.Command(ctx, "EXISTS", key).AsInt64()
		if n == 1 {
			return nil
		}
		select {
		case <-time.After(time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("no key %q in Redis: %w", key, errors.Join(context.Cause(ctx), err))
		}
	}
}
