package dial

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

// busyRetryDelay is the delay before a retry on a busy server.
const busyRetryDelay = 20 * time.Millisecond

// errUnread means that a server sent more replies than it received commands.
var errUnread = errors.New("the server sent more than the reply")

// ErrClosedAtHello means that the server closed a new connection without any reply to HELLO, its first command.
var ErrClosedAtHello = errors.New("the server closed the connection at HELLO")

var infoServer = []string{"INFO", "server"}

// Ask asks the server of a new connection for its run ID and role. Nothing else may use the connection meanwhile. Ask
// authenticates if there are credentials. After an error that is not the server's reply, the connection is unusable.
func Ask(ctx context.Context, conn net.Conn, username, password string) (ID, error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	id, err := askID(ctx, conn, username, password)
	interrupted := !stop()
	if interrupted && err == nil {
		err = ctx.Err()
	}
	if err != nil && ctx.Err() != nil {
		err = background.Cause(ctx)
	}
	return id, err
}

func askID(ctx context.Context, conn net.Conn, username, password string) (ID, error) {
	h := handshake{conn: conn, r: bufio.NewReader(conn)}
	id, info, err := h.greet(username, password)
	if err != nil {
		return ID{}, err
	}
	for reply.IsBusy(refusalOf(info)) {
		if err := background.Pause(ctx, busyRetryDelay); err != nil {
			return ID{}, err
		}
		replies, err := h.do(infoServer)
		if err != nil {
			return ID{}, err
		}
		info = replies[0]
	}
	server := reply.Info(info.Text)
	id.Run = server.Field("run_id")
	if now := server.Int("server_time_usec"); now > 0 && server.Field("uptime_in_seconds") != "" {
		id.Started = uint32(now/1e6 - server.Int("uptime_in_seconds")) // Redis takes both from one reading of its clock
		age := time.Duration(now-int64(id.Started)*1e6) * time.Microsecond
		id.StartedBy = time.Now().Add(time.Second - age)
	}
	return id, nil
}

func idWithRole(role reply.Role) ID {
	return ID{Replica: role.NotPrimary() && role != reply.Sentinel, Sentinel: role == reply.Sentinel}
}

// refusalOf returns an error reply as an error, and nil for any other reply.
func refusalOf(v resp.Value) error {
	if v.Kind != '-' && v.Kind != '!' {
		return nil
	}
	return reply.HandshakeError(strings.TrimPrefix(v.Text, "ERR "))
}

// A handshake sends commands on a connection that has no other user yet.
type handshake struct {
	conn net.Conn
	r    *bufio.Reader
}

// greet authenticates, and returns the server's ID without the run ID, and its reply to INFO server.
func (h handshake) greet(username, password string) (id ID, info resp.Value, err error) {
	replies, err := h.do(resp.Hello(username, password), infoServer)
	if err != nil {
		return id, info, err
	}
	hello := replies[0]
	if hello.Elements == nil {
		if refusal := refusalOf(hello); reply.Is(refusal, reply.BadCredentials) {
			return id, info, refusal
		}
		return h.greetWithoutHello(username, password)
	}
	fields := make(map[string]any)
	for i := 0; i+1 < len(hello.Elements); i += 2 { // names and values alternate, in RESP2 and RESP3
		fields[hello.Elements[i].Text] = hello.Elements[i+1].Text
	}
	id = idWithRole(reply.ParseRole(fields))
	id.RoleUnsafe = reply.RoleDropsOutput(fmt.Sprint(fields["server"]), fmt.Sprint(fields["version"]))
	return id, replies[1], nil
}

// greetWithoutHello is greet for a server or a proxy that lacks HELLO.
func (h handshake) greetWithoutHello(username, password string) (id ID, info resp.Value, err error) {
	if auth := resp.Auth(username, password); auth != nil {
		if _, err := h.do(auth); err != nil {
			return id, info, err
		}
	}
	replies, err := h.do([]string{"INFO", "replication"}, infoServer)
	if err != nil {
		return id, info, err
	}
	return idWithRole(reply.ParseRole(replies[0].Text)), replies[1], nil
}

// do sends commands in one round trip, and returns their replies.
func (h handshake) do(commands ...[]string) ([]resp.Value, error) {
	var b []byte
	for _, command := range commands {
		b = resp.AppendCommand(b, command...)
	}
	_, failure := h.conn.Write(b)
	replies := make([]resp.Value, len(commands))
	for i := range replies {
		var err error
		replies[i], err = resp.Read(h.r, maxReplyBytes)
		if err == nil && failure == nil {
			continue
		}
		// A server at its client limit sends one error, whatever the command, and closes the connection.
		for _, answer := range replies[:i+1] {
			if refusal := refusalOf(answer); refusal != nil {
				return nil, refusal
			}
		}
		if TLSRemedy(err) != "" { // the server's TLS alert says more than the error of the write
			return nil, err
		}
		if commands[i][0] == "HELLO" && IsHangUp(err) {
			return nil, fmt.Errorf("%w: %w", ErrClosedAtHello, cmp.Or(failure, err))
		}
		return nil, cmp.Or(failure, explainRead(err))
	}
	if h.r.Buffered() > 0 {
		return nil, errUnread
	}
	return replies, nil
}

const maxReplyBytes = 1 << 20 // INFO server has about 700 bytes

// IsHangUp reports whether a read failed because the server closed the connection. A server that leaves commands unread
// resets it.
func IsHangUp(err error) bool { return errors.Is(err, io.EOF) || errs.IsReset(err) }

// explainRead adds to a read error what it means for a new connection.
func explainRead(err error) error {
	switch {
	case errors.Is(err, io.EOF):
		return fmt.Errorf("the connection was closed during its first commands: %w", err)
	case errors.Is(err, resp.ErrSyntax):
		return fmt.Errorf("what answers %w", err)
	}
	return err
}
