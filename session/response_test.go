package session_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
	"github.com/go-nearcache/nearcache/session"
)

func isToken(cookie string) bool {
	return strings.HasPrefix(cookie, "nearcache_wrote=") || strings.HasPrefix(cookie, "nearcache_wrote_long=")
}

func hasToken(response *http.Response) bool {
	return response.Header.Get(session.Header) != "" && slices.ContainsFunc(response.Header["Set-Cookie"], isToken)
}

// guardAndWrite returns a Guard, and a function that writes through its client.
// The bound is short, because the end of some responses waits for it.
func guardAndWrite(t *testing.T) (*session.Guard, func(context.Context)) {
	client := nearcachetest.NewRedis(t).NewClient(t, nearcache.Options{Prefixes: []string{Prefix}, MaxStaleness: Bound, RemoteTimeout: Slow})
	cache := StringCache(t, client, nil)
	return newGuard(t, session.Options{}, client), func(ctx context.Context) {
		if err := cache.Set(ctx, "k", "v"); err != nil {
			t.Error(err)
		}
	}
}

func startServer(t *testing.T, handler http.Handler, http2 bool) *httptest.Server {
	server := httptest.NewUnstartedServer(handler)
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // some handlers misuse the ResponseWriter on purpose
	if server.EnableHTTP2 = http2; http2 {
		server.StartTLS()
	} else {
		server.Start()
	}
	t.Cleanup(server.Close)
	server.Client().CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return server
}

// A seen is what a user gets of a response, besides the date and the token.
type seen struct {
	Status          int
	Header, Trailer http.Header
	Body            string
}

func fetch(t *testing.T, server *httptest.Server, path string) (_ seen, token bool) {
	t.Helper()
	response, err := server.Client().Get(server.URL + path)
	Check(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	Check(t, err)
	token, header := hasToken(response), response.Header
	header.Del("Date")
	header.Del(session.Header)
	if header["Set-Cookie"] = slices.DeleteFunc(header["Set-Cookie"], isToken); len(header["Set-Cookie"]) == 0 {
		header.Del("Set-Cookie")
	}
	return seen{response.StatusCode, header, response.Trailer, string(body)}, token
}

// Each handler runs with and without the middleware, and writes to Redis before or after it responds, or not at all.
func TestTheMiddlewareAddsTheTokenAndChangesNothingElse(t *testing.T) {
	t.Parallel()
	guard, write := guardAndWrite(t)
	large := strings.Repeat("large ", 2000)
	say := func(w io.Writer, text string) { _, _ = io.WriteString(w, text) }
	handlers := map[string]struct {
		respond http.HandlerFunc
		sends   bool // the header has left when respond returns
	}{
		"nothing":  {respond: func(http.ResponseWriter, *http.Request) {}},
		"sniffed":  {respond: func(w http.ResponseWriter, _ *http.Request) { say(w, "<html>"); say(w, "</html>") }},
		"redirect": {respond: func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/cart", http.StatusSeeOther) }},
		"no-body":  {respond: func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent); say(w, "refused") }},
		"cookie":   {respond: func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Set-Cookie", "id=7"); say(w, "hello") }},
		"hints": {respond: func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusEarlyHints)
			w.WriteHeader(http.StatusCreated)
		}},
		"late-error": {respond: func(w http.ResponseWriter, _ *http.Request) {
			say(w, "<html>")
			http.Error(w, "failed", http.StatusInternalServerError)
		}},
		"kept-header": {respond: func(w http.ResponseWriter, _ *http.Request) {
			header := w.Header()
			header.Set("Cache-Control", "no-store")
			header.Set("Vary", "Cookie")
			header.Set("Trailer", "Sum")
			w.WriteHeader(http.StatusOK)
			header["Cache-Control"][0] = "public"
			header.Del("Vary")
			header.Set("Set-Cookie", "id=7")
			header.Set("Sum", "7")
		}},
		"pusher": {respond: func(w http.ResponseWriter, r *http.Request) {
			_, pushes := w.(http.Pusher)
			say(w, fmt.Sprint(pushes || r.ProtoMajor == 1))
		}},
		"trailers": {respond: func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Trailer", "Sum")
			say(w, "body")
			w.Header().Set("Sum", "7")
			w.Header().Set(http.TrailerPrefix+"Other", "8")
		}},
		"deadline": {respond: func(w http.ResponseWriter, _ *http.Request) {
			say(w, fmt.Sprint(http.NewResponseController(w).SetWriteDeadline(time.Now().Add(time.Hour))))
		}},
		"small-copy": {respond: func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.Copy(w, io.LimitReader(strings.NewReader(large), 100))
		}},
		"large-copy": {sends: true, respond: func(w http.ResponseWriter, r *http.Request) {
			http.ServeContent(w, r, "large.txt", time.Time{}, strings.NewReader(large))
		}},
		"large":   {sends: true, respond: func(w http.ResponseWriter, _ *http.Request) { say(w, "start "); say(w, large) }},
		"flushed": {sends: true, respond: func(w http.ResponseWriter, _ *http.Request) { say(w, "a"); w.(http.Flusher).Flush(); say(w, "b") }},
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/{guard}/{name}/{when}", func(w http.ResponseWriter, r *http.Request) {
		var handler http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.PathValue("when") == "before" {
				write(r.Context())
			}
			handlers[r.PathValue("name")].respond(w, r)
			if r.PathValue("when") == "after" {
				write(r.Context())
			}
		})
		if r.PathValue("guard") == "guarded" {
			handler = guard.Middleware(handler)
		}
		handler.ServeHTTP(w, r)
	})
	for _, http2 := range []bool{false, true} {
		server := startServer(t, mux, http2)
		for name, handler := range handlers {
			want, _ := fetch(t, server, "/plain/"+name+"/never")
			for when, wantToken := range map[string]bool{"never": false, "before": true, "after": !handler.sends} {
				if got, token := fetch(t, server, "/guarded/"+name+"/"+when); token != wantToken || !reflect.DeepEqual(got, want) {
					t.Errorf("%s, write %s, HTTP/2 %v: token %v\n got %.200v\nwant %.200v", name, when, http2, token, got, want)
				}
			}
		}
	}
}

func TestAFlushReachesTheUserWhileTheHandlerRuns(t *testing.T) {
	t.Parallel()
	guard, write := guardAndWrite(t)
	received := make(chan struct{})
	server := startServer(t, guard.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).Flush()
		select {
		case <-received:
		case <-r.Context().Done():
		}
		write(r.Context())
		_, _ = io.WriteString(w, guard.Token(r.Context()))
	})), false)
	server.Client().Timeout = Patience
	response, err := server.Client().Get(server.URL)
	Check(t, err)
	defer response.Body.Close()
	close(received)
	if token, err := io.ReadAll(response.Body); string(token) != "300" {
		t.Errorf("the stream has the token %q (%v)", token, err)
	}
}

func TestAHijackerFindsTheTokenInTheHeader(t *testing.T) {
	t.Parallel()
	guard, write := guardAndWrite(t)
	handler := guard.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		write(r.Context())
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			w.WriteHeader(http.StatusNotImplemented)
			return
		}
		defer conn.Close()
		_ = (&http.Response{StatusCode: http.StatusAccepted, ProtoMajor: 1, Header: w.Header()}).Write(conn)
	}))
	for http2, want := range map[bool]int{false: http.StatusAccepted, true: http.StatusNotImplemented} {
		if got, token := fetch(t, startServer(t, handler, http2), "/"); got.Status != want || !token {
			t.Errorf("HTTP/2 %v: got %d and token %v, want %d and a token", http2, got.Status, token, want)
		}
	}
}

func TestTheTokenSurvivesOuterHandlers(t *testing.T) {
	t.Parallel()
	guard, write := guardAndWrite(t)
	panics := guard.Middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		write(r.Context())
		panic("after the write")
	}))
	writesLast := guard.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Set-Cookie", "id=7")
		w.WriteHeader(http.StatusCreated)
		w.Header().Set("Late", "yes")
		write(r.Context())
	}))
	for want, handler := range map[int]http.Handler{
		http.StatusCreated: http.TimeoutHandler(writesLast, Patience, ""), // it reads the header after the handler has returned
		http.StatusInternalServerError: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			defer func() { http.Error(w, fmt.Sprint(recover()), http.StatusInternalServerError) }()
			panics.ServeHTTP(w, r)
		}),
	} {
		if response := serve(handler, httptest.NewRequest(http.MethodGet, "/", nil)); response.StatusCode != want || !hasToken(response) {
			t.Errorf("got %s with %v, want %d and a token", response.Status, response.Header, want)
		}
	}
}

// net/http removes the uploads of its own request only, and the handler gets a copy.
func TestUploadsAreRemoved(t *testing.T) {
	t.Parallel()
	guard, _ := guardAndWrite(t)
	request := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(
		"--b\r\nContent-Disposition: form-data; name=\"f\"; filename=\"f\"\r\n\r\ncontent\r\n--b--\r\n"))
	request.Header.Set("Content-Type", "multipart/form-data; boundary=b")
	var upload *multipart.FileHeader
	guard.Middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		Check(t, r.ParseMultipartForm(0)) //nolint:gosec // the test's own body
		upload = r.MultipartForm.File["f"][0]
	})).ServeHTTP(httptest.NewRecorder(), request)
	if file, err := upload.Open(); err == nil {
		Check(t, file.Close())
		t.Error("the temporary file outlasts the request")
	}
}

// A pushingWriter has the optional methods of an HTTP/2 response.
type pushingWriter struct {
	http.ResponseWriter
	pushed string
	closed chan bool
}

func (w *pushingWriter) CloseNotify() <-chan bool { return w.closed }

func (w *pushingWriter) Push(target string, _ *http.PushOptions) error {
	w.pushed = target
	return nil
}

func TestPushAndCloseNotifyReachTheServersWriter(t *testing.T) {
	t.Parallel()
	guard, _ := guardAndWrite(t)
	var pushErr error
	var closed <-chan bool
	handler := guard.Middleware(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		pushErr = w.(http.Pusher).Push("/app.js", nil)
		closed = w.(interface{ CloseNotify() <-chan bool }).CloseNotify()
	}))
	request := httptest.NewRequest(http.MethodGet, "/", nil)

	writer := &pushingWriter{ResponseWriter: httptest.NewRecorder(), closed: make(chan bool)}
	handler.ServeHTTP(writer, request)
	if pushErr != nil || writer.pushed != "/app.js" || closed != writer.closed {
		t.Errorf("Push returned %v and pushed %q; CloseNotify returned %v", pushErr, writer.pushed, closed)
	}
	handler.ServeHTTP(httptest.NewRecorder(), request)
	if !errors.Is(pushErr, http.ErrNotSupported) || closed != nil {
		t.Errorf("on a plain writer, Push returned %v, and CloseNotify %v", pushErr, closed)
	}
}
