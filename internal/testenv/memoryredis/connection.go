package memoryredis

import (
	"bufio"
	"errors"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/resp"
)

// A connection is the server's state of one client. The lock of the server guards the fields that change.
type connection struct {
	server *Server
	id     int
	wire   *wire

	quitting bool
	protocol int
	database int
	name     string
	tracking bool
	prefixes []string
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
			c.server.mu.Lock()
			c.send(c.execute(command))
			c.server.mu.Unlock()
		}
	}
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

func (c *connection) follows(key string) bool {
	return c.tracking && lists.UnderOneOf(key, c.prefixes)
}
