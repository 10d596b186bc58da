package redisbus

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast/internal/buserr"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

var (
	errUnsubscribed = errors.New("broadcast: Redis has ended the subscription, because its slot has moved")
	errOutOfStep    = errors.New("broadcast: a reply of Redis matches no command")
)

// A subscriberConn is a connection for Redis Pub/Sub. It does not use rueidis, which panics if Redis answers
// UNSUBSCRIBE with BUSY, MISCONF or MASTERDOWN. It handles messages and replies in the order of their arrival. Sending
// a command never blocks: the caller waits for the reply with the returned awaitReply.
type subscriberConn struct {
	socket  net.Conn
	silence time.Duration // read timeout, after which the connection counts as dead; 0 for none
	resp3   bool
	wake    background.Signal // tells the writing goroutine that unsent has commands

	ctx     context.Context // canceled when the connection ends, with the reason as its cause
	fail    context.CancelCauseFunc
	running sync.WaitGroup

	mu       sync.Mutex // held while a channel's listener is called
	unsent   []byte
	pending  []pendingReply // commands that await their reply, oldest first
	channels map[string]*channelState
}

// A pendingReply is a command that awaits its reply.
type pendingReply struct {
	push, channel string // for (un)subscribe commands: the type and channel of the push that confirms them
	answered      func(resp.Value, error)
}

// A channelState is one subscription to a channel.
type channelState struct {
	listener  *pubSubListener
	confirmed bool
	ended     chan error
}

// openSubscriber connects to a server. The connection lasts until it fails, close is called, or the router stops using
// the server. refused gets each refusal of renewed credentials.
func openSubscriber(server *redisServer, option rueidis.ClientOption, refused func(error)) (*subscriberConn, error) {
	socket, err := server.Dial(server.ctx)
	if err != nil {
		return nil, err
	}
	c := &subscriberConn{socket: socket, wake: background.NewSignal(), channels: make(map[string]*channelState)}
	if option.ConnWriteTimeout > 0 {
		c.silence = max(option.Dialer.KeepAlive, heartbeatInterval(option)) + option.ConnWriteTimeout
	}
	c.ctx, c.fail = background.WithCancelCause(server.ctx)
	c.running.Go(func() { c.fail(c.read(bufio.NewReaderSize(c, option.ReadBufferEachConn))) })
	c.running.Go(func() { c.fail(c.write()) })
	c.running.Go(func() {
		<-c.ctx.Done()
		if secure, ok := socket.(interface{ NetConn() net.Conn }); ok {
			_ = secure.NetConn().Close() // close the TCP socket first: a TLS shutdown would wait for a dead peer
		}
		_ = socket.Close()
	})
	if err := c.handshake(option, refused); err != nil {
		c.close(err)
		return nil, err
	}
	return c, nil
}

// heartbeatInterval returns how often to send a command on a subscriber connection. The replies keep an idle connection
// from reaching its read timeout.
func heartbeatInterval(option rueidis.ClientOption) time.Duration {
	return min(cmp.Or(max(option.Dialer.KeepAlive, 0), checkInterval), checkInterval)
}

// close ends the connection, and waits for its goroutines.
func (c *subscriberConn) close(cause error) {
	c.fail(cause)
	c.running.Wait()
}

// handshake authenticates and names the connection, in RESP3 if possible.
func (c *subscriberConn) handshake(option rueidis.ClientOption, refused func(error)) (err error) {
	user := rueidis.AuthCredentials{Username: option.Username, Password: option.Password}
	if option.AuthCredentialsFn != nil {
		user, err = option.AuthCredentialsFn(rueidis.AuthCredentialsContext{Address: c.socket.RemoteAddr()})
		if err != nil {
			return err
		}
	}
	hello := resp.Hello(user.Username, user.Password)
	var further [][]string // the equivalent commands for a server without HELLO
	if auth := resp.Auth(user.Username, user.Password); auth != nil {
		further = append(further, auth)
	}
	if option.ClientName != "" {
		hello = append(hello, "SETNAME", option.ClientName)
		further = append(further, []string{"CLIENT", "SETNAME", option.ClientName})
	}
	if !option.AlwaysRESP2 {
		if _, err = c.do(c.ctx, hello...); err == nil {
			c.resp3, further = true, nil
		} else if !reply.Is(err, reply.UnknownCommand, reply.NoProtocol) {
			return err
		}
	}
	if option.ClientNoEvict {
		further = append(further, []string{"CLIENT", "NO-EVICT", "ON"})
	}
	for _, command := range further {
		if _, err := c.do(c.ctx, command...); err != nil {
			return err
		}
	}
	c.running.Go(func() { c.renew(option, user.RefreshAfter, refused) })
	return nil
}

// renew authenticates again whenever the credentials are due for a refresh. dial.ShareCredentials sets that time, and
// handles failed renewals. A refusal here says nothing about the credentials: see dial.Subscribes.
func (c *subscriberConn) renew(option rueidis.ClientOption, due time.Time, refused func(error)) {
	dial.Subscribes(c.socket.RemoteAddr())
	for !due.IsZero() && background.Pause(c.ctx, time.Until(due)) == nil {
		user, _ := option.AuthCredentialsFn(rueidis.AuthCredentialsContext{Address: c.socket.RemoteAddr()})
		if auth := resp.Auth(user.Username, user.Password); auth != nil {
			if _, err := c.do(c.ctx, auth...); reply.Is(err, reply.BadCredentials) {
				refused(err)
			}
		}
		due = user.RefreshAfter
	}
}

// An awaitReply waits for the reply to a command. When it returns the reply, all Pub/Sub messages that preceded the
// reply have been delivered.
type awaitReply func(context.Context) (resp.Value, error)

// do sends a command and waits for its reply.
func (c *subscriberConn) do(ctx context.Context, words ...string) (resp.Value, error) {
	return c.send(words...)(ctx)
}

// send queues a command without blocking, and returns a function that waits for the reply.
func (c *subscriberConn) send(words ...string) awaitReply {
	answer, await := c.expect()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sendLocked(pendingReply{answered: answer}, words...)
	return await
}

// expect returns a pair of functions for one reply: the reading goroutine calls answer, and the sender calls await.
func (c *subscriberConn) expect() (answer func(resp.Value, error), await awaitReply) {
	var value resp.Value
	answered := make(chan error, 1)
	return func(v resp.Value, err error) { value = v; answered <- err }, func(ctx context.Context) (resp.Value, error) {
		select {
		case err := <-answered:
			return value, err
		case <-c.ctx.Done():
			return resp.Value{}, background.Cause(c.ctx)
		case <-ctx.Done():
			return resp.Value{}, background.Cause(ctx)
		}
	}
}

// subscribeAgain repeats the subscription to a channel, as the round trip of a fence. The result is an error unless the
// original subscription was active until the reply arrived.
func (c *subscriberConn) subscribeAgain(channel string, sharded bool) awaitReply {
	begin, _ := subscribeVerbs(sharded)
	answer, await := c.expect()
	c.mu.Lock()
	defer c.mu.Unlock()
	state := c.channels[channel]
	if state == nil || !state.confirmed {
		answer(resp.Value{}, buserr.ErrLinkDown)
		return await
	}
	c.sendLocked(pendingReply{begin, channel, func(v resp.Value, err error) {
		if err == nil && c.channels[channel] != state {
			err = errUnsubscribed
		}
		answer(v, err)
	}}, strings.ToUpper(begin), channel)
	return await
}

func subscribeVerbs(sharded bool) (begin, end string) {
	if sharded {
		return "ssubscribe", "sunsubscribe"
	}
	return "subscribe", "unsubscribe"
}

// subscribe delivers a channel's messages to l until leave is called. ended receives an error if the server refuses or
// ends the subscription.
func (c *subscriberConn) subscribe(l *pubSubListener, sharded bool) (ended <-chan error, leave func()) {
	begin, end := subscribeVerbs(sharded)
	state := &channelState{listener: l, ended: make(chan error, 1)}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.channels[l.channel] = state
	c.sendLocked(pendingReply{begin, l.channel, func(_ resp.Value, err error) {
		switch {
		case c.channels[l.channel] != state:
		case err != nil:
			c.endLocked(state, err)
		default:
			state.confirmed = true
			l.confirm()
		}
	}}, strings.ToUpper(begin), l.channel)
	return state.ended, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.channels[l.channel] == state {
			delete(c.channels, l.channel) // if the server refuses to unsubscribe, handle drops the messages
			c.sendLocked(pendingReply{end, l.channel, func(resp.Value, error) {}}, strings.ToUpper(end), l.channel)
		}
	}
}

func (c *subscriberConn) endLocked(state *channelState, cause error) {
	delete(c.channels, state.listener.channel)
	state.ended <- cause
}

func (c *subscriberConn) sendLocked(expected pendingReply, words ...string) {
	c.unsent, c.pending = resp.AppendCommand(c.unsent, words...), append(c.pending, expected)
	c.wake.Give()
}

// write sends commands until the connection ends.
func (c *subscriberConn) write() error {
	for background.Wait(c.ctx, c.wake) == nil {
		c.mu.Lock()
		commands := c.unsent
		c.unsent = nil
		c.mu.Unlock()
		if _, err := c.socket.Write(commands); err != nil {
			return err
		}
	}
	return nil
}

// Read reads from the socket, and renews the read deadline each time. So the connection times out only if no bytes
// arrive, not if a backlog of messages delays a reply.
func (c *subscriberConn) Read(b []byte) (int, error) {
	if c.silence > 0 {
		if err := c.socket.SetReadDeadline(time.Now().Add(c.silence)); err != nil {
			return 0, err
		}
	}
	return c.socket.Read(b)
}

// read processes incoming messages and replies until the connection ends.
func (c *subscriberConn) read(from *bufio.Reader) error {
	elements := make([]resp.Value, 3) // of a push
	for {
		value, err := resp.ReadInto(from, math.MaxInt32, elements)
		if err == nil {
			err = c.handle(value)
		}
		clear(elements) // let the garbage collector free the frame
		if err != nil {
			return fmt.Errorf("broadcast: the subscriber connection to Redis has failed: %w", err)
		}
	}
}

// handle processes one push or reply. RESP2 has no push type, so handle recognizes a push by its first element.
func (c *subscriberConn) handle(value resp.Value) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var push, channel string
	if len(value.Elements) == 3 {
		push, channel = value.Elements[0].Text, value.Elements[1].Text
	}
	state := c.channels[channel]
	awaited := len(c.pending) > 0 && c.pending[0].push == push && c.pending[0].channel == channel
	var refusal error
	switch {
	case push == "message", push == "smessage":
		if state != nil && state.confirmed {
			state.listener.receiver.Frame(frameBytes(value.Elements[2].Text))
		}
		return nil
	case value.Kind == '-', value.Kind == '!':
		refusal, awaited = reply.HandshakeError(value.Text), len(c.pending) > 0
	case !awaited && strings.HasSuffix(push, "unsubscribe"):
		if state != nil && state.confirmed {
			c.endLocked(state, errUnsubscribed)
		}
		return nil
	case value.Kind == '>' && !strings.HasSuffix(push, "subscribe"):
		return nil
	}
	if !awaited {
		return cmp.Or(refusal, errOutOfStep)
	}
	value.Elements = slices.Clone(value.Elements) // read reuses them
	c.pending[0].answered(value, refusal)
	c.pending = c.pending[1:]
	return nil
}
