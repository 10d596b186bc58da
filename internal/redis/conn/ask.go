package conn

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

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/resp"
)

// busyPause is how long a server that cannot answer now is left alone.
const busyPause = 20 * time.Millisecond

// errUnread means that a server sent more than it was asked for.
var errUnread = errors.New("the server sent more than the reply")

// Ask asks the server at the other end of a new connection who it is. Nothing else may use the connection meanwhile. The user is the one that the connection is
// for; without a password none is named. An error means that the connection is of no use.
func Ask(ctx context.Context, conn net.Conn, username, password string) (ID, error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	id, err := ask(ctx, conn, username, password)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return id, err
}

func ask(ctx context.Context, conn net.Conn, username, password string) (ID, error) {
	q := questions{conn: conn, r: bufio.NewReader(conn)}
	hello, info := []string{"HELLO", "3"}, []string{"INFO", "server"}
	var auth []string
	switch {
	case username != "":
		auth = []string{"AUTH", username, password}
	case password != "":
		auth = []string{"AUTH", "default", password}
	}
	answers, err := q.ask(append(hello, auth...), info)
	if err != nil {
		return ID{}, err
	}
	var role reply.Role
	if elements := answers[0].Elements; elements != nil { // RESP2 has names and values in a list
		fields := make(map[string]any)
		for i := 0; i+1 < len(elements); i += 2 {
			fields[elements[i].Text] = elements[i+1].Text
		}
		role = reply.ParseRole(fields)
	} else if refusal := refusalOf(answers[0]); reply.Is(refusal, reply.BadCredentials) {
		return ID{}, refusal
	} else { // a server or a proxy that does not know HELLO
		if username == "" && password != "" {
			auth = []string{"AUTH", password}
		}
		if auth != nil {
			if _, err := q.ask(auth); err != nil {
				return ID{}, err
			}
		}
		if answers, err = q.ask([]string{"INFO", "replication"}, info); err != nil {
			return ID{}, err
		}
		role = reply.ParseRole(answers[0].Text)
	}
	for reply.IsBusy(refusalOf(answers[1])) {
		if err := background.Pause(ctx, busyPause); err != nil {
			return ID{}, err
		}
		again, err := q.ask(info)
		if err != nil {
			return ID{}, err
		}
		answers[1] = again[0]
	}
	return ID{Run: reply.Info(answers[1].Text).Field("run_id"), Replica: role.NotPrimary() && role != reply.Sentinel, Sentinel: role == reply.Sentinel}, nil
}

// refusalOf returns the error that a reply is, or nil.
func refusalOf(v resp.Value) error {
	if v.Kind != '-' && v.Kind != '!' {
		return nil
	}
	return reply.HandshakeError(strings.TrimPrefix(v.Text, "ERR "))
}

// questions are commands on a connection that nobody else uses yet.
type questions struct {
	conn net.Conn
	r    *bufio.Reader
}

// ask sends commands together, and returns the answer to each.
func (q questions) ask(commands ...[]string) ([]resp.Value, error) {
	var b []byte
	for _, command := range commands {
		b = resp.AppendCommand(b, command...)
	}
	_, failure := q.conn.Write(b)
	answers := make([]resp.Value, len(commands))
	for i := range answers {
		var err error
		if answers[i], err = resp.Read(q.r, longestReply); err == nil && failure == nil {
			continue
		}
		// A server that has no room for another client says so once, whatever it is asked, and closes the connection.
		for _, answer := range answers[:i+1] {
			if refusal := refusalOf(answer); refusal != nil {
				return nil, refusal
			}
		}
		return nil, cmp.Or(failure, explain(err))
	}
	if q.r.Buffered() > 0 {
		return nil, errUnread
	}
	return answers, nil
}

const longestReply = 1 << 20 // INFO server has about 700 bytes

// explain says what a failed read means for a new connection.
func explain(err error) error {
	switch {
	case errors.Is(err, io.EOF):
		return fmt.Errorf("the connection was closed during its first commands: %w", err)
	case errors.Is(err, resp.ErrSyntax):
		return fmt.Errorf("what answers %w", err)
	}
	return err
}
