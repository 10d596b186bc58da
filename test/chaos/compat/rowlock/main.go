// Command rowlock tests the changelog's upgrade step for Update in a transaction. In each of its two deployments, an
// outgoing node and an incoming node increment one row on PostgreSQL. Every commit must count.
//
//	rowlock RELEASED CURRENT
//
// The arguments are this command, built on the last release and on the working tree. Delete it with that upgrade step.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	var err error
	switch arguments := os.Args[1:]; len(arguments) {
	case 2:
		err = upgrade(ctx, arguments[0], arguments[1])
	case 3:
		err = runNode(ctx, arguments[0], arguments[1], arguments[2])
	default:
		err = errors.New("usage: rowlock RELEASED CURRENT: scripts/compat builds both")
	}
	cancel()
	if err != nil {
		fmt.Fprintln(os.Stderr, "rowlock:", err)
		os.Exit(1)
	}
}

// A version is a build of this command, and the method by which its node increments.
type version struct{ program, method string }

func upgrade(ctx context.Context, released, current string) (err error) {
	database, err := postgrestest.Run(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, database.Close()) }()
	before, between, after := version{released, update}, version{released, lockAndUpdate}, version{current, lockAndWrite}
	return errors.Join(overlap(ctx, database.URL(), before, between), overlap(ctx, database.URL(), between, after))
}

// overlap runs one node of each version at the same time, and compares the row with their commits.
func overlap(ctx context.Context, database string, outgoing, incoming version) (err error) {
	redis, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, redis.Close()) }()
	pool, err := pgxpool.New(ctx, database)
	if err != nil {
		return err
	}
	defer pool.Close()
	if _, err := pool.Exec(ctx, "DROP TABLE IF EXISTS counter; CREATE TABLE counter AS SELECT 0 AS value"); err != nil {
		return err
	}

	var nodes []*process
	for _, v := range []version{outgoing, incoming} {
		node, failure := start(exec.CommandContext(ctx, v.program, v.method, database, redis.Addr()))
		if failure != nil {
			return failure
		}
		nodes = append(nodes, node)
	}
	for _, node := range nodes {
		_ = node.in.Close() // the signal to begin; a node that has ended fails below
	}
	for _, node := range nodes {
		err = errors.Join(err, node.Wait())
	}
	commits, value := len(nodes)*increments, 0
	err = errors.Join(err, pool.QueryRow(ctx, selectValue).Scan(&value))
	result := fmt.Sprintf("%q beside %q: the row counts %d of %d commits", outgoing.method, incoming.method, value, commits)
	if err != nil || value != commits {
		return errors.Join(errors.New(result), err)
	}
	fmt.Println("rowlock:", result)
	return nil
}

// A process is a node that is ready, and waits for the end of its input.
type process struct {
	*exec.Cmd
	in io.Closer
}

func start(command *exec.Cmd) (*process, error) {
	command.Stderr = os.Stderr
	in, inErr := command.StdinPipe()
	out, outErr := command.StdoutPipe()
	if err := errors.Join(inErr, outErr, command.Start()); err != nil {
		return nil, err
	}
	_, err := bufio.NewReader(out).ReadString('\n')
	return &process{command, in}, err
}
