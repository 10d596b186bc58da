package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// crashVariable makes this program a process that changes the source until it is killed.
const crashVariable = "NEARCACHE_CHAOS_CRASH"

// A crashConfig is what the process is told.
type crashConfig struct {
	Node     nodeConfig
	Password string
	Source   string // path of a socket
	Version  uint64 // of its first commit
}

// crashing is the recipe that survives the death of the writer at any moment: while the source is written, Redis holds a marker that ends by itself.
func crashing() (place int, r recipe) {
	for i, r := range recipes() {
		if r.name == "store" {
			return i, r
		}
	}
	panic("chaos: no recipe survives a crash")
}

// onWriter kills a process in the middle of its commits.
var onWriter = []namedFault{{"writer killed amid commits", func(_ context.Context, f *fleet, e event) (func(context.Context) error, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	command := exec.Command(program)
	command.Env = append(os.Environ(), crashVariable+"=1")
	command.Stderr = os.Stderr
	in, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, err
	}
	config := crashConfig{
		Node: nodeConfig{Bound: time.Second, Wires: f.wires[0].addresses()}, Password: f.login.Get(), Source: f.commits.listens.Addr().String(),
		Version: crashes.Add(1) << 40, // past those of all other writers
	}
	heal := func(context.Context) error {
		_ = command.Process.Kill() // It may have ended.
		_ = command.Wait()         // It was killed.
		return nil
	}
	return heal, json.NewEncoder(in).Encode(config)
}}}

var crashes atomic.Uint64

// beCrash is the main of the process. It ends by itself only if it cannot open, which other faults may bring about.
func beCrash() error {
	var config crashConfig
	if err := json.NewDecoder(os.Stdin).Decode(&config); err != nil {
		return err
	}
	login := new(rig.Credentials)
	login.Set(config.Password)
	ctx := context.Background()
	n, err := openNode(ctx, config.Node, login, nil)
	if err != nil {
		return nil
	}
	place, r := crashing()
	cache, err := r.open(n.client, careful{socketDatabase(config.Source), n.client})
	if err != nil {
		return err
	}
	var version atomic.Uint64
	version.Store(config.Version)
	for range committingEach {
		go func() {
			for {
				_ = cache.Set(ctx, committedKey(place*committedItems+rand.IntN(committedItems)), version.Add(1))
			}
		}()
	}
	_, _ = io.Copy(io.Discard, os.Stdin) // until the parent ends, if it does not kill this one
	return nil
}

// serve lets other processes read and change the source: a line with an item, and the version if it is to be changed; a line with the version.
func (c *commits) serve() {
	var connections sync.WaitGroup
	defer connections.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for {
		connection, err := c.listens.Accept()
		if err != nil {
			return
		}
		connections.Go(func() {
			defer connection.Close()
			defer context.AfterFunc(ctx, func() { _ = connection.Close() })()
			for lines := bufio.NewScanner(connection); lines.Scan(); {
				var item int
				var version uint64
				if strings.Contains(lines.Text(), " ") {
					_, err = fmt.Sscan(lines.Text(), &item, &version)
					err = errors.Join(err, c.put(ctx, item, version))
				} else if _, err = fmt.Sscan(lines.Text(), &item); err == nil {
					version, err = c.get(ctx, item)
				}
				if err != nil {
					return
				}
				_, _ = fmt.Fprintln(connection, version) // It may have been killed.
			}
		})
	}
}

// careful is the source of a process that may die. While Redis refuses writes for long, nothing protects a commit from that, as the manual says. So
// there is none.
type careful struct {
	database
	client *nearcache.Client
}

func (c careful) put(ctx context.Context, item int, version uint64) error {
	if refusals := c.client.Health().Refusals; len(refusals) > 0 {
		return fmt.Errorf("chaos: no commit now: %v", refusals[0])
	}
	return c.database.put(ctx, item, version)
}

// socketDatabase is the source as another process sees it: the path of a socket.
type socketDatabase string

func (s socketDatabase) get(ctx context.Context, item int) (uint64, error) {
	return s.ask(ctx, fmt.Sprint(item))
}

func (s socketDatabase) put(ctx context.Context, item int, version uint64) error {
	_, err := s.ask(ctx, fmt.Sprint(item, " ", version))
	return err
}

func (s socketDatabase) ask(ctx context.Context, line string) (version uint64, err error) {
	var dialer net.Dialer
	connection, err := dialer.DialContext(ctx, "unix", string(s))
	if err != nil {
		return 0, err
	}
	defer connection.Close()
	defer context.AfterFunc(ctx, func() { _ = connection.Close() })()
	if _, err := fmt.Fprintln(connection, line); err != nil {
		return 0, err
	}
	_, err = fmt.Fscanln(connection, &version)
	return version, err
}
