package redisbus

import (
	"errors"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

var errDemoted = errors.New("broadcast: the server has become a replica, which forwards no messages to the primary")

// A link holds the subscriber connection to one server, or the error that explains why there is none. All fields are
// nil during the first dial.
type link struct {
	conn *subscriberConn
	// roleConn is the connection that checks the server's role with HELLO. In RESP3 it is conn. In RESP2 it is a second
	// connection, because a subscribed connection refuses HELLO.
	roleConn *subscriberConn
	err      error
}

// hello sends HELLO to learn whether the server is a primary. Unlike ROLE, HELLO needs no ACL permission.
func (l link) hello() awaitReply {
	if l.conn.resp3 {
		return l.roleConn.send("HELLO", "3")
	}
	return l.roleConn.send("HELLO", "2")
}

// linkTo returns the subscriber connection to a server, and a channel that is closed when that connection may have
// changed. The first call for a server starts connecting in the background.
func (t *pubSubTransport) linkTo(server *redisServer) (link, <-chan struct{}) {
	t.linksMu.Lock()
	defer t.linksMu.Unlock()
	if _, started := t.links[server]; !started && t.running.Go(func() { t.keepLink(server) }) {
		t.links[server] = link{}
	}
	return t.links[server], t.changed
}

func (t *pubSubTransport) changeLinks(change func()) {
	t.linksMu.Lock()
	defer t.linksMu.Unlock()
	change()
	close(t.changed)
	t.changed = make(chan struct{})
}

// keepLink keeps a subscriber connection to a server open, and reconnects until the router stops using that server.
func (t *pubSubTransport) keepLink(server *redisServer) {
	defer t.changeLinks(func() { delete(t.links, server) })
	for pause := new(background.Backoff); ; {
		c, err := openSubscriber(server, t.router.option, t.refused)
		if err == nil {
			err = t.watch(server, c, pause.Reset)
			c.close(err)
		}
		t.router.observe(server, err)
		t.changeLinks(func() { t.links[server] = link{err: err} })
		if !pause.Wait(server.ctx) {
			return
		}
	}
}

// watch makes a connection available to the listeners, and checks it periodically with HELLO. It returns when the
// connection ends or the server has become a replica. After each successful check it calls the function up, which
// resets the reconnect backoff.
func (t *pubSubTransport) watch(server *redisServer, c *subscriberConn, up func()) (err error) {
	roleConn := c
	if !c.resp3 {
		if roleConn, err = openSubscriber(server, t.router.option, t.refused); err != nil {
			return err
		}
		defer roleConn.close(nil)
	}
	l := link{conn: c, roleConn: roleConn}
	t.changeLinks(func() { t.links[server] = l })
	for background.Pause(c.ctx, heartbeatInterval(t.router.option)) == nil {
		// Ignore errors here: any reply, even an error reply, shows that the connection is alive.
		hello, _ := l.hello()(c.ctx)
		if roleConn != c {
			_, _ = c.do(c.ctx, "PING")
		}
		if roleConn.ctx.Err() != nil {
			return background.Cause(roleConn.ctx)
		}
		if isReplica(hello) {
			server.Lost(true)
			return errDemoted
		}
		up()
	}
	return background.Cause(c.ctx)
}
