package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"
)

// The environment of a process that is to crash: the server's URL, the database, and the balance to commit.
const (
	crashURL      = "EXAMPLE_CRASH_URL"
	crashDatabase = "EXAMPLE_CRASH_DATABASE"
	crashBalance  = "EXAMPLE_CRASH_BALANCE"
)

// crash has another process change the account. It is killed between its commit and its call of Invalidate.
func (d *demo) crash(ctx context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	command := exec.CommandContext(ctx, program)
	config := d.pool.Config()
	command.Env = append(os.Environ(),
		crashURL+"="+config.ConnString(),
		crashDatabase+"="+config.ConnConfig.Database,
		crashBalance+"="+strconv.FormatInt(d.balance, 10))
	output, err := command.CombinedOutput()
	if status, ok := command.ProcessState.Sys().(syscall.WaitStatus); !ok || !status.Signaled() {
		return fmt.Errorf("the process that was to be killed was not: %w: %s", err, output)
	}
	return nil
}

// crashIfAsked is the other process.
func crashIfAsked() {
	database := os.Getenv(crashDatabase)
	if database == "" {
		return
	}
	if err := commitAndCrash(context.Background(), database); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	os.Exit(1)
}

func commitAndCrash(ctx context.Context, database string) error {
	balance, err := strconv.ParseInt(os.Getenv(crashBalance), 10, 64)
	if err != nil {
		return err
	}
	pool, err := openPool(ctx, os.Getenv(crashURL), database)
	if err != nil {
		return err
	}
	if err := update(ctx, pool, balance, "id = 1"); err != nil {
		return err
	}
	// Here it would call cache.Invalidate.
	return syscall.Kill(os.Getpid(), syscall.SIGKILL)
}
