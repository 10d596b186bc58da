package memory

import (
	"bufio"
	"errors"

	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

// A connection is the server's state for one client connection. Server.mu guards the fields that change.
type connection struct {
	server *Server
	id     int
	wire   *wire

	severed  bool // the server has restarted, so commands that were already received are lost
	quitting bool
	protocol int
	database int
	name     string
	tracking trackingMode
	prefixes []string

	answering bool   // a command of this connection is running
	ownPushes []push // invalidations that the running command has caused, to send after its reply
}

// accept serves a new connection. The caller holds s.mu.
func (s *Server) accept(w *wire) {
	s.dialled++
	c := &connection{server: s, id: s.dialled, protocol: 2, wire: w}
	s.connections[c] = struct{}{}
	s.running.Go(c.serve)
}

func (c *connection) serve() {
	defer c.close()
	for from := bufio.NewReader(&c.wire.toServer); !c.quitting; {
		command, err := ReadCommand(from)
		if errors.Is(err, resp.ErrSyntax) {
			c.send(failure("ERR Protocol error: this server takes commands as arrays of bulk strings"))
		}
		if err != nil {
			return
		}
		if len(command) > 0 { // Redis ignores an empty command
			c.wire.received(command)
			c.answer(command)
		}
	}
}

func (c *connection) answer(command []string) {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	if c.severed {
		return
	}
	c.answering = true
	c.send(c.execute(command))
	for _, p := range c.ownPushes {
		c.send(p)
	}
	c.answering, c.ownPushes = false, nil
	c.server.trimTracked()
	c.server.makeRoom(nil) // a tracked read grows the tracking table, which counts toward maxmemory
}

func (c *connection) close() {
	c.wire.hangUp()
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	delete(c.server.connections, c)
}

func (c *connection) send(value any) {
	_, isPush := value.(push)
	c.wire.send(appendValue(nil, value, c.protocol), isPush)
}

// sendAfterReply sends an invalidation. If the connection's own running command has caused it, the command's reply is
// sent first, as in Redis.
func (c *connection) sendAfterReply(p push) {
	if c.answering {
		c.ownPushes = append(c.ownPushes, p)
	} else {
		c.send(p)
	}
}
