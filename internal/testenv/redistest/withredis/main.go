// Command withredis runs a program that needs a Redis. It starts a server, passes its address in REDIS_ADDR, and stops the server when the program has ended.
//
//	go run ./internal/testenv/redistest/withredis make demo
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "withredis: no program is given: withredis PROGRAM [ARGUMENT]...")
		os.Exit(2)
	}
	err := run(os.Args[1:])
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		os.Exit(max(exit.ExitCode(), 1)) // a signal has no code
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "withredis:", err)
		os.Exit(1)
	}
}

func run(program []string) (err error) {
	server, err := redistest.Run(context.Background(), redistest.Config{})
	if err != nil {
		return err
	}
	defer func() {
		if failed := server.Close(); err == nil {
			err = failed
		}
	}()
	command := exec.Command(program[0], program[1:]...)
	command.Stdin, command.Stdout, command.Stderr = os.Stdin, os.Stdout, os.Stderr
	command.Env = append(os.Environ(), "REDIS_ADDR="+server.Addr())
	return command.Run()
}
