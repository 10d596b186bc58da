package session

import (
	"bufio"
	"context"
	"io"
	"maps"
	"net"
	"net/http"

	"github.com/go-nearcache/nearcache/internal/cache/wrote"
)

// maxHeld is the longest body that a response holds back. net/http buffers about as much, so the user waits no longer.
const maxHeld = 4 << 10

// A response holds back the start of a response until it is known whether the header needs a token.
type response struct {
	http.ResponseWriter
	guard *Guard
	ctx   context.Context

	begun    bool // the handler has called WriteHeader or Write
	status   int  // 0 if it began with Write
	body     []byte
	released bool // nothing is held, and all calls pass through
	hasToken bool

	// late takes changes of the header after the response has begun. As in net/http, they count only as trailers.
	late http.Header
}

func (r *response) Header() http.Header {
	if r.late == nil && r.begun && !r.released {
		r.late = r.ResponseWriter.Header().Clone()
	}
	if r.late != nil {
		return r.late
	}
	return r.ResponseWriter.Header()
}

func (r *response) WriteHeader(status int) {
	switch {
	case r.released:
		r.ResponseWriter.WriteHeader(status)
	case r.begun: // net/http ignores a second status too
	case status < http.StatusOK && status != http.StatusSwitchingProtocols: // informational: the final header follows
		r.ResponseWriter.WriteHeader(status)
	default:
		r.begun, r.status = true, status
		if status == http.StatusSwitchingProtocols || wrote.Any(r.ctx) {
			_ = r.release() // there is no body to fail
		}
	}
}

func (r *response) Write(p []byte) (int, error) {
	if !r.released && !wrote.Any(r.ctx) && len(r.body)+len(p) <= maxHeld {
		if len(p) > 0 && (r.status == http.StatusNoContent || r.status == http.StatusNotModified) {
			return 0, http.ErrBodyNotAllowed
		}
		r.begun, r.body = true, append(r.body, p...)
		return len(p), nil
	}
	if err := r.release(); err != nil {
		return 0, err
	}
	return r.ResponseWriter.Write(p)
}

// release passes on what is held, with the token if the request has written.
func (r *response) release() error {
	if r.released {
		return nil
	}
	r.released = true
	r.offerToken()
	if r.status != 0 {
		r.ResponseWriter.WriteHeader(r.status)
	}
	if !r.begun || r.status != 0 && len(r.body) == 0 {
		return nil
	}
	_, err := r.ResponseWriter.Write(r.body)
	r.body = nil
	return err
}

func (r *response) offerToken() {
	if r.hasToken || !wrote.Any(r.ctx) {
		return
	}
	r.hasToken = true
	r.guard.addToken(r.ResponseWriter.Header())
	if r.late != nil {
		r.guard.addToken(r.late) // an outer ResponseWriter may read the header only after finish
	}
}

// finish runs when the handler has returned.
func (r *response) finish() {
	_ = r.release() // net/http has no one to tell either
	maps.Copy(r.ResponseWriter.Header(), r.late)
}

// Unwrap lets http.ResponseController set deadlines.
func (r *response) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// FlushError is what http.ResponseController calls.
func (r *response) FlushError() error {
	if err := r.release(); err != nil {
		return err
	}
	return http.NewResponseController(r.ResponseWriter).Flush()
}

// Flush implements http.Flusher.
func (r *response) Flush() { _ = r.FlushError() }

// Hijack implements http.Hijacker. The token is in the header by then, for a handler that writes the header itself.
func (r *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	if !r.begun {
		r.offerToken() // no release: HTTP/2 refuses to hijack, and the handler then responds as usual
	} else if err := r.release(); err != nil {
		return nil, nil, err
	}
	return http.NewResponseController(r.ResponseWriter).Hijack()
}

// ReadFrom implements io.ReaderFrom, so that net/http still sends large files with sendfile.
func (r *response) ReadFrom(source io.Reader) (int64, error) {
	start, err := io.Copy(struct{ io.Writer }{r}, io.LimitReader(source, maxHeld+1))
	if err != nil || start <= maxHeld {
		return start, err
	}
	rest, err := io.Copy(r.ResponseWriter, source)
	return start + rest, err
}

// CloseNotify implements http.CloseNotifier, without which Gin panics in a streaming handler.
func (r *response) CloseNotify() <-chan bool {
	if notifier, ok := r.ResponseWriter.(interface{ CloseNotify() <-chan bool }); ok {
		return notifier.CloseNotify()
	}
	return nil
}
