package simulation

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strconv"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/session"
)

// A user makes all writes of a run with the option "session", and the reads with the staleness bound inSession. It
// changes only within recorder.record.
type user struct {
	token string
	until time.Duration // when the token expires
}

func (n *node) openGuard() (err error) {
	n.guard, err = session.New(session.Options{
		Clients: []*nearcache.Client{n.client},
		OnFenceError: func(_ http.ResponseWriter, r *http.Request, err error) bool {
			callerOf(r.Context()).err = err
			return true
		},
	})
	return err
}

// serve passes a request through the node's Guard, and returns the token of the response. The method is GET, so only a write causes a token.
func (n *node) serve(ctx context.Context, token string, handle func(context.Context)) string {
	r, response := (&http.Request{Method: http.MethodGet, Header: http.Header{session.Header: {token}}}).WithContext(ctx), httptest.NewRecorder()
	n.guard.Middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { handle(r.Context()) })).ServeHTTP(response, r)
	return response.Header().Get(session.Header)
}

// writeInSession makes a write in a request, and gives the user the token. The request has no token, because a fence would hide races.
func (w *world) writeInSession(c *call) {
	token := w.fleet[c.node].serve(w.ctx, "", func(ctx context.Context) { w.change(ctx, c) })
	w.record(func(now moment) {
		c.responded = now
		if lifetime, err := strconv.Atoi(token); err == nil {
			w.user = user{token, now.at + time.Duration(lifetime)*ms}
		}
	})
}

// readInSession makes a read in a request, which has the user's token unless that has expired.
func (w *world) readInSession(c *call) {
	begin := &call{step: step{do: request, node: c.node}}
	w.beginCall(begin)
	var token string
	w.record(func(now moment) {
		if now.at <= w.user.until {
			token = w.user.token
		}
	})
	w.fleet[c.node].serve(context.WithValue(w.ctx, callerKey{}, callSpan{call: begin}), token, func(ctx context.Context) {
		w.record(func(now moment) { begin.ended = now })
		c.requested, c.unfenced = begin.began, begin.err != nil
		w.read(ctx, c)
	})
}
