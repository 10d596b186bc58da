package leaks

import (
	"net"
	"sync/atomic"
)

// dial opens a connection from a node of the workload to Redis.
func (w *world) dial() (net.Conn, error) {
	w.count(&w.tally.Dials)
	conn, err := w.redis.Dial()
	if err != nil {
		w.count(&w.tally.RefusedDials)
		return nil, err
	}
	return &lossyConn{Conn: conn, world: w}, nil
}

// A lossyConn loses all data while Redis hangs. Route.Freeze would also hold back Close, and so keep the server's
// goroutine and buffers for each connection that a client has given up.
type lossyConn struct {
	net.Conn
	world  *world
	closed atomic.Bool
}

func (c *lossyConn) Write(data []byte) (int, error) {
	if c.world.redisHangs.Load() && !c.closed.Load() {
		return len(data), nil
	}
	return c.Conn.Write(data)
}

func (c *lossyConn) Read(buffer []byte) (int, error) {
	for {
		n, err := c.Conn.Read(buffer)
		if err != nil || !c.world.redisHangs.Load() {
			return n, err
		}
	}
}

func (c *lossyConn) Close() error {
	c.closed.Store(true)
	return c.Conn.Close()
}
