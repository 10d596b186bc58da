//go:build full

package recovery_test

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

// sleep ends early when the test does.
func sleep(t *testing.T, duration time.Duration) { _ = background.Pause(t.Context(), duration) }

// A core is a node's only CPU. It runs goroutines in the order in which they have become ready.
type core struct {
	busy   chan struct{}
	worked atomic.Int64 // a time.Duration
}

func newCore() *core { return &core{busy: make(chan struct{}, 1)} }

// run waits for the CPU, and then uses it unless ctx has ended. A nil core is always free.
func (c *core) run(ctx context.Context, work time.Duration) error {
	if c == nil {
		return nil
	}
	c.busy <- struct{}{}
	defer func() { <-c.busy }()
	if err := ctx.Err(); err != nil {
		return err
	}
	c.worked.Add(int64(work))
	time.Sleep(work)
	return nil
}

// ownReply marks a reply that the model has made. That reply travels through the in-memory server as the argument of a
// PING, so that it keeps its place among the other replies.
const ownReply = "\x00reply:"

// dial returns a connection whose commands wait for the shard's thread, and whose replies wait for the client's CPU.
func (s *shard) dial(cpu *core) (net.Conn, error) {
	server, err := s.route.Dial()
	if err != nil {
		return nil, err
	}
	conn, client := net.Pipe()
	go s.forwardCommands(client, server)
	go s.forwardReplies(server, client, cpu)
	return conn, nil
}

func (s *shard) forwardCommands(client io.Reader, server io.WriteCloser) {
	defer func() { _ = server.Close() }()
	commands := receive(client, memory.ReadCommand)
	for first := range commands {
		sleep(s.t, time.Microsecond) // for the rest of a pipeline, which Redis executes in one turn
		var packet []byte
		var work time.Duration
		for _, command := range withWaiting(first, commands) {
			reply, takes := s.interpret(command)
			if reply != "" {
				command = []string{"PING", ownReply + reply}
			}
			packet = resp.AppendCommand(packet, command...)
			work += takes
		}
		s.work(work)
		_, _ = server.Write(packet) // forwardReplies notices a broken connection
	}
}

func (s *shard) forwardReplies(server io.Reader, client io.WriteCloser, cpu *core) {
	defer func() { _ = client.Close() }()
	frames := receive(server, resp.ReadFrame)
	for first := range frames {
		_ = cpu.run(context.Background(), 0) // as the goroutine that reads a socket does
		var packet []byte
		for _, frame := range withWaiting(first, frames) {
			if _, reply, isOwn := bytes.Cut(frame, []byte(ownReply)); isOwn {
				frame = bytes.TrimSuffix(reply, []byte("\r\n"))
			}
			if isHello := frame[0] == '%'; isHello && len(s.shards) > 1 {
				frame = bytes.Replace(frame, []byte(bulk("standalone")), []byte(bulk("cluster")), 1)
			}
			packet = append(packet, frame...)
		}
		_, _ = client.Write(packet) // forwardCommands notices a closed connection
	}
}

// receive reads messages until the connection ends. The channel stands for the buffer of a socket.
func receive[T any](from io.Reader, read func(*bufio.Reader) (T, error)) <-chan T {
	messages := make(chan T, 2048)
	go func() {
		defer close(messages)
		for buffered := bufio.NewReader(from); ; {
			message, err := read(buffered)
			if err != nil {
				return
			}
			messages <- message
		}
	}()
	return messages
}

// withWaiting returns a message, and those that have arrived behind it.
func withWaiting[T any](first T, rest <-chan T) []T {
	all := []T{first}
	for range len(rest) {
		all = append(all, <-rest)
	}
	return all
}
