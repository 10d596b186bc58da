package session

import (
	"bufio"
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/causal"
)

// maxHeld is the longest body that a response holds back. net/http buffers about as much, so holding it adds no delay.
const maxHeld = 4 << 10

// A response is an http.ResponseWriter that holds back the header and the start of the body, until it knows which token
// the header needs.
type response struct {
	http.ResponseWriter
	guard   *Guard
	ctx     context.Context
	request request
	renews  bool // the request's token is a long one (Guard.long), which a short one must not replace

	begun    bool        // the handler has called WriteHeader or Write while output was held back
	header   http.Header // a copy of the header at that call
	status   int         // 0 if that call was Write
	body     []byte
	left     int64 // the bytes that remain until Content-Length, or -1 without one
	released bool  // nothing is held, and all calls pass through
	hasToken bool

	covered time.Time // the token that was sent makes the user's requests fence until this time
	ended   bool      // the user has the whole response, or is about to get it
}

// begin records the status and a copy of the header. As in net/http, later changes of the header count only as
// trailers.
func (r *response) begin(status int) {
	r.begun, r.status, r.header, r.left = true, status, r.Header().Clone(), contentLength(r.Header())
}

func contentLength(header http.Header) int64 {
	if length, err := strconv.ParseInt(header.Get("Content-Length"), 10, 64); err == nil {
		return length
	}
	return -1
}

func (r *response) WriteHeader(status int) {
	switch {
	case r.released:
		r.ResponseWriter.WriteHeader(status)
	case r.begun: // like net/http, ignore a second status
	case status < http.StatusOK && status != http.StatusSwitchingProtocols || status > 999: // informational, or invalid
		r.ResponseWriter.WriteHeader(status)
	default:
		if r.begin(status); status == http.StatusSwitchingProtocols {
			_ = r.release(true) // only writing a body can fail, and there is none
		}
	}
}

func (r *response) Write(p []byte) (int, error) {
	if !r.begun && !r.released && len(p) <= maxHeld {
		r.begin(0)
	}
	size := int64(len(p))
	if !r.released && size > 0 && r.forbidsBody() {
		return 0, http.ErrBodyNotAllowed
	}
	if !r.released && len(r.body)+len(p) <= maxHeld && (r.left < 0 || size <= r.left) {
		r.count(size)
		r.body = append(r.body, p...)
		return len(p), nil
	}
	if err := r.release(false); err != nil {
		return 0, err
	}
	if r.count(size); r.left == 0 {
		r.end()
	}
	return r.ResponseWriter.Write(p)
}

func (r *response) count(bytes int64) {
	if r.left > 0 {
		r.left = max(r.left-bytes, 0)
	}
}

func (r *response) forbidsBody() bool {
	return r.status == http.StatusNoContent || r.status == http.StatusNotModified
}

// release sends the header and the body that were held back, with a token if the request has written to the cache. last
// means that the response ends here.
func (r *response) release(last bool) (err error) {
	if r.released {
		return nil
	}
	if r.released = true; !r.begun {
		r.left = contentLength(r.Header())
	}
	r.ended = last || r.left == 0 || r.forbidsBody() || r.request.inner.Method == http.MethodHead
	r.request.copyBack() // an outer ResponseWriter may read the request when it gets the header
	if !r.begun {
		r.offerToken(r.ended, r.Header())
		return nil
	}
	// Send the header as it was at begin. The handler may hold a reference to the map, so its later changes are removed
	// from the map, and restored below.
	header := r.Header()
	late := changes(r.header, header)
	clear(header)
	maps.Copy(header, r.header)
	if _, replaces := late["Set-Cookie"]; replaces {
		r.offerToken(r.ended, header, late) // late is restored below, and would otherwise drop the token's cookie
	} else {
		r.offerToken(r.ended, header)
	}
	if r.status != 0 {
		r.ResponseWriter.WriteHeader(r.status)
	}
	if len(r.body) > 0 || r.status == 0 {
		_, err = r.ResponseWriter.Write(r.body)
	}
	for name, values := range late {
		if header[name] = values; values == nil {
			delete(header, name)
		}
	}
	r.header, r.body = nil, nil
	return err
}

// changes returns the fields in which after differs from before. A deleted field is nil.
func changes(before, after http.Header) http.Header {
	changed := http.Header{}
	for _, header := range [...]http.Header{before, after} {
		for name := range header {
			if !slices.Equal(before[name], after[name]) {
				changed[name] = after[name]
			}
		}
	}
	return changed
}

// offerToken adds a token to the headers if the request has written to the cache, and no token was added yet. last
// means that the handler cannot write again before the response ends. The short token is then enough, unless the
// request came with a long one.
func (r *response) offerToken(last bool, headers ...http.Header) {
	if r.hasToken || !causal.AnyWrite(r.ctx) {
		return
	}
	r.hasToken = true
	token := r.guard.short
	if !last || r.renews {
		token, r.covered = r.guard.long, time.Now().Add(streamTime)
	}
	for _, header := range headers {
		token.addTo(header)
	}
}

// end delays the end of the response until other nodes see the request's writes. It does not wait if the response has a
// token that lasts long enough. Call it before the last byte is sent.
func (r *response) end() {
	if !r.ended {
		r.awaitBound()
		r.ended = true
	}
}

// awaitBound waits for MaxStaleness, after which every node sees the request's writes. It does not wait if there were
// no writes, or if the token in the header still makes the user's next request fence.
func (r *response) awaitBound() {
	if causal.AnyWrite(r.ctx) && !time.Now().Before(r.covered) {
		_ = r.FlushError()                                          // only the end of the response must wait
		_ = background.Pause(r.ctx, r.guard.bound+time.Millisecond) // ends early if the user disconnects
	}
}

// finish runs when the handler has returned.
func (r *response) finish() {
	_ = r.release(true) // the handler has returned, so nobody could handle the error
	r.request.copyBack()
	r.end()
}

// Unwrap lets http.ResponseController set deadlines.
func (r *response) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// FlushError is what http.ResponseController calls.
func (r *response) FlushError() error {
	if err := r.release(false); err != nil {
		return err
	}
	return http.NewResponseController(r.ResponseWriter).Flush()
}

// Flush implements http.Flusher.
func (r *response) Flush() { _ = r.FlushError() }

// Hijack implements http.Hijacker. The token is in the header by then, for a handler that writes the header itself.
func (r *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	if !r.begun {
		r.offerToken(false, r.Header()) // no release, because the handler responds as usual if Hijack fails
	} else if err := r.release(false); err != nil {
		return nil, nil, err
	}
	conn, buffered, err := http.NewResponseController(r.ResponseWriter).Hijack()
	r.ended = r.ended || err == nil
	return conn, buffered, err
}

// Push implements http.Pusher.
func (r *response) Push(target string, options *http.PushOptions) error {
	if pusher, ok := r.ResponseWriter.(http.Pusher); ok {
		return pusher.Push(target, options)
	}
	return http.ErrNotSupported
}

// ReadFrom implements io.ReaderFrom, so that net/http still sends large files with sendfile.
func (r *response) ReadFrom(source io.Reader) (int64, error) {
	start, err := io.Copy(struct{ io.Writer }{r}, io.LimitReader(source, maxHeld+1))
	if err != nil || start <= maxHeld {
		return start, err
	}
	if r.left > 0 && !r.ended { // the copy may send the last byte, so first wait until other nodes see the writes
		r.awaitBound()
	}
	rest, err := io.Copy(r.ResponseWriter, source)
	r.count(rest)
	r.ended = r.ended || r.left == 0
	return start + rest, err
}

// CloseNotify implements http.CloseNotifier, without which Gin panics in a streaming handler.
func (r *response) CloseNotify() <-chan bool {
	if notifier, ok := r.ResponseWriter.(interface{ CloseNotify() <-chan bool }); ok {
		return notifier.CloseNotify()
	}
	return nil
}
