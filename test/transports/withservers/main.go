// Command withservers runs a program that needs servers. It starts a server for each named variable, passes the
// addresses in the environment, and stops the servers when the program has ended.
//
//	go run ./test/transports/withservers REDIS_ADDR,DATABASE_URL go run ./examples/postgres
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"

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
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: withservers VARIABLE[,VARIABLE]... PROGRAM [ARGUMENT]...")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt) // Ctrl-C also reaches the program
	err := run(ctx, strings.Split(os.Args[1], ","), os.Args[2:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "withservers:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, variables, program []string) (err error) {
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
	return command.Run()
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
