// Command withservers runs a program that needs servers. It starts a server for each named variable, passes the
// addresses in the environment, and stops the servers when the program has ended.
//
//	go run ./test/transports/withservers REDIS_ADDR,DATABASE_URL go run ./examples/postgres
//
// The list of variables may be empty. With -timeout, it stops a program that runs longer, and fails.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/test/transports"
)

// brokers maps a variable to a transport that uses its server.
var brokers = map[string]string{
	"REDIS_ADDR":    "pubsub",
	"KAFKA_BROKERS": "kafka",
	"AMQP_URL":      "rabbitmq",
	"NATS_URL":      "jetstream",
}

func main() {
	timeout := flag.Duration("timeout", 0, "the longest that the program may run; by default there is no limit")
	flag.Parse()
	if flag.NArg() < 2 {
		fmt.Fprintln(os.Stderr, "usage: withservers [-timeout DURATION] VARIABLE[,VARIABLE]... PROGRAM [ARGUMENT]...")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt) // Ctrl-C also ends the program
	variables := strings.FieldsFunc(flag.Arg(0), func(r rune) bool { return r == ',' })
	err := run(ctx, variables, flag.Args()[1:], *timeout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "withservers:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, variables, program []string, timeout time.Duration) (err error) {
	command := exec.Command(program[0], program[1:]...)
	command.Stdout, command.Stderr, command.Env = os.Stdout, os.Stderr, os.Environ()
	for _, variable := range variables {
		address, stop, startErr := start(ctx, variable)
		if startErr != nil {
			return startErr
		}
		defer func() { err = errors.Join(err, stop()) }()
		command.Env = append(command.Env, variable+"="+address)
	}
	if timeout == 0 {
		return command.Run()
	}
	return runWithin(ctx, command, timeout)
}

// runWithin runs a command in its own process group. It sends that group SIGTERM after the timeout, or when ctx ends.
func runWithin(ctx context.Context, command *exec.Cmd, timeout time.Duration) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("the program has not ended within %v", timeout))
	defer cancel()
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := command.Start(); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = syscall.Kill(-command.Process.Pid, syscall.SIGTERM) })()
	err := command.Wait()
	return errors.Join(err, context.Cause(ctx))
}

func start(ctx context.Context, variable string) (address string, stop func() error, err error) {
	if variable == "DATABASE_URL" {
		server, err := postgrestest.Run(ctx)
		if err != nil {
			return "", nil, err
		}
		return server.URL(), server.Close, nil
	}
	transport, ok := brokers[variable]
	if !ok {
		return "", nil, fmt.Errorf("no server is known for the variable %q", variable)
	}
	system, err := transports.Open(ctx, transport, transports.Brokers{})
	if err != nil {
		return "", nil, err
	}
	return system.Address, system.Close, nil
}
