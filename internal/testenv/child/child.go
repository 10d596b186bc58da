// Package child runs servers for tests and examples, as processes that end with this one, however that ends.
package child

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// A Process is one run of a program.
type Process struct {
	command *exec.Cmd
	input   io.WriteCloser
	exited  chan struct{}
}

// Start runs a command with a pipe as its input. The pipe closes when this process ends, and with it ends a program that reads its input; for others
// see [StartBound]. The output goes to the end of a file, so that nothing has to be read here.
func Start(command *exec.Cmd, log string) (*Process, error) {
	output, err := os.OpenFile(log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("child: output: %w", err)
	}
	defer output.Close()
	command.Stdout, command.Stderr = output, output
	if command.SysProcAttr == nil {
		command.SysProcAttr = new(syscall.SysProcAttr)
	}
	command.SysProcAttr.Setpgid = true // a Ctrl-C in the terminal must not reach the server before the program that started it has had its say
	input, err := command.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("child: start %s: %w", command.Path, err)
	}
	if err := command.Start(); err != nil {
		return nil, fmt.Errorf("child: start %s: %w", command.Path, err)
	}
	p := &Process{command: command, input: input, exited: make(chan struct{})}
	go func() {
		defer close(p.exited)
		_ = command.Wait() // the exit status of a killed server says nothing; the log does
	}()
	return p, nil
}

// StartBound is [Start] for a program that does not read its input. A shell does so in its place, and kills the program when the input ends.
func StartBound(command *exec.Cmd, log string) (*Process, error) {
	p, err := Start(command, log)
	if err != nil {
		return nil, err
	}
	watch, err := Start(exec.Command("/bin/sh", "-c", `read _; kill -9 "$0"`, strconv.Itoa(p.Pid())), log)
	if err != nil {
		p.Kill()
		return nil, err
	}
	go func() {
		<-p.exited
		watch.Kill()
	}()
	return p, nil
}

// Tail returns the end of a log file, or "" if the file cannot be read.
func Tail(log string) string {
	text, _ := os.ReadFile(log)
	return string(text[max(0, len(text)-4096):])
}

// Pid returns the process ID of the program.
func (p *Process) Pid() int { return p.command.Process.Pid }

// Exited returns a channel that is closed when the program has ended.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// Running reports whether the program has not ended.
func (p *Process) Running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// Await calls ready, over and over, until it succeeds. It gives up when the program or ctx has ended.
func (p *Process) Await(ctx context.Context, ready func() error) error {
	for {
		err := ready()
		switch {
		case err == nil:
			return nil
		case !p.Running():
			return fmt.Errorf("it has ended: %w", err)
		case background.Pause(ctx, 10*time.Millisecond) != nil:
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}

// Signal sends a signal to the program.
func (p *Process) Signal(signal syscall.Signal) error {
	if err := p.command.Process.Signal(signal); err != nil {
		return fmt.Errorf("child: send %v to process %d: %w", signal, p.Pid(), err)
	}
	return nil
}

// Write sends a line to the program's input.
func (p *Process) Write(line string) error {
	_, err := io.WriteString(p.input, line+"\n")
	return err
}

// End closes the program's input, and waits until the program has ended.
func (p *Process) End() {
	_ = p.input.Close() // fails only if it is closed already
	<-p.exited
}

// Kill kills the program and all that it has started, stopped or not, and waits for it.
func (p *Process) Kill() {
	if p.Running() { // else somebody else may have the ID
		_ = syscall.Kill(-p.Pid(), syscall.SIGKILL) // the only error is that it has ended already
	}
	<-p.exited
}
