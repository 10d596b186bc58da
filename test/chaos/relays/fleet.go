package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache/internal/testenv/forward"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/source/postgres"
)

// network is the way from a node to each shard. Its rate limits a node to about 4,000 deletions a second, so that a
// bulk write causes a backlog without keeping the machine busy.
var network = forward.Fault{Latency: time.Millisecond, Rate: 48_000}

const tables = `CREATE TABLE users (id int); SELECT nearcache.watch('users', 'user:{id}', 'page:{id}');
	CREATE TABLE products (id int); SELECT nearcache.watch('products', 'product:{id}', 'listing:{id}')`

// A fleet is PostgreSQL, a Redis cluster, the nodes, and the steady writes.
type fleet struct {
	pool     *pgxpool.Pool
	shards   []*redistest.Server
	links    []*forward.Forwarder
	nodes    []*node
	tap      tap
	writer   writer
	products int // how many the bulk writes have inserted

	closers []func() error
}

func (f *fleet) start(ctx context.Context, programs []string) error {
	database, err := postgrestest.Run(ctx)
	if err != nil {
		return err
	}
	f.closers = append(f.closers, database.Close)
	if f.pool, err = pgxpool.New(ctx, database.URL()); err != nil {
		return err
	}
	f.closers = append(f.closers, func() error { f.pool.Close(); return nil })
	if err := postgres.Install(ctx, f.pool, ""); err != nil {
		return err
	}
	if _, err := f.pool.Exec(ctx, tables); err != nil {
		return err
	}
	links, err := f.startRedis(ctx)
	if err != nil {
		return err
	}
	for _, program := range programs {
		n, err := startNode(program, database.URL()+"&application_name=node", links)
		if err != nil {
			return err
		}
		f.nodes = append(f.nodes, n)
		f.closers = append(f.closers, n.close)
		if _, err := n.state(); err != nil { // waits for its start, so that the first node polls
			return err
		}
	}
	f.writer.start(ctx, f.pool)
	f.closers = append(f.closers, f.writer.stop)
	return nil
}

// startRedis starts the cluster, and returns the arguments that lead a node to its shards.
func (f *fleet) startRedis(ctx context.Context) (links []string, err error) {
	cluster, err := redistest.RunCluster(ctx, redistest.ClusterConfig{Replicas: -1})
	if err != nil {
		return nil, err
	}
	f.closers = append(f.closers, cluster.Close)
	f.shards = cluster.Nodes()
	for i, shard := range f.shards {
		link, err := forward.New(shard.Addr())
		if err != nil {
			return nil, err
		}
		f.closers = append(f.closers, func() error { link.Close(); return nil })
		link.Impair(network, forward.Requests)
		f.links = append(f.links, link)
		links = append(links, shard.Addr()+"="+link.Addr())

		stop, err := f.tap.listen(i, shard.Addr())
		if err != nil {
			return nil, err
		}
		f.closers = append(f.closers, stop)
	}
	return links, nil
}

func (f *fleet) close() (err error) {
	for _, closer := range slices.Backward(f.closers) {
		err = errors.Join(err, closer())
	}
	return err
}

// A node is a process of test/chaos/compat/relay.
type node struct {
	command *exec.Cmd
	input   io.WriteCloser
	output  *json.Decoder
}

// A state is a node's answer.
type state struct {
	Delivered, Failures, Heap int
	Reason                    string
}

func startNode(program, database string, links []string) (*node, error) {
	command := exec.Command(program, append([]string{database}, links...)...)
	command.Stderr = os.Stderr
	input, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &node{command, input, json.NewDecoder(output)}, command.Start()
}

func (n *node) state() (s state, err error) {
	if _, err = fmt.Fprintln(n.input); err == nil {
		err = n.output.Decode(&s)
	}
	if err != nil {
		return s, fmt.Errorf("%s does not answer: %w", n.command.Path, err)
	}
	return s, nil
}

func (n *node) close() error { return errors.Join(n.input.Close(), n.command.Wait()) }
