package main

import (
	"context"
	"io"
	"net/rpc"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// instanceVariable makes the program an instance of an overload drill or of a quota event.
const instanceVariable = "NEARCACHE_DRILL_INSTANCE"

// An instance is a service in a process of its own, which can be frozen or killed.
type instance struct {
	command *exec.Cmd
	service *rpc.Client
}

type pipePair struct {
	io.Reader
	io.WriteCloser
}

// beInstance serves until the standard input ends.
func beInstance() error {
	if err := rpc.RegisterName("service", &service{source: newPooledSource()}); err != nil {
		return err
	}
	if err := rpc.RegisterName("pages", new(pageService)); err != nil {
		return err
	}
	// The runtime then polls for requests as it polls a socket, and no thread waits for them.
	if err := syscall.SetNonblock(syscall.Stdin, true); err != nil {
		return err
	}
	rpc.ServeConn(pipePair{os.NewFile(uintptr(syscall.Stdin), "requests"), os.Stdout})
	return nil
}

// startInstance starts a process, and calls the method that opens one of its services.
func startInstance(ctx context.Context, open string, config any) (*instance, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	command := exec.CommandContext(ctx, program)
	command.Env = append(os.Environ(), instanceVariable+"=1")
	command.Stderr = os.Stderr
	in, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, err
	}
	i := &instance{command, rpc.NewClient(pipePair{out, in})}
	if err := i.service.Call(open, config, nil); err != nil {
		i.kill()
		return nil, err
	}
	return i, nil
}

func (i *instance) get(key string, deadline time.Duration) (failure string, err error) {
	err = i.service.Call("service.Get", serviceRead{key, deadline}, &failure)
	return failure, err
}

func (i *instance) takeQueries() (queries int64, err error) {
	err = i.service.Call("service.TakeQueries", true, &queries)
	return queries, err
}

func (i *instance) setQueryTime(length time.Duration) error {
	return i.service.Call("service.SetQueryTime", length, nil)
}

func (i *instance) kill() {
	_ = i.command.Process.Kill() // it may have ended
	_ = i.command.Wait()
}
