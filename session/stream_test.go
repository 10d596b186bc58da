package session_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/session"
)

// A wire gives a browser each part of a response as early as a connection could.
type wire struct {
	*httptest.ResponseRecorder
	request *http.Request
	browser browser
	sent    bool
	ended   chan struct{}
}

func (w *wire) WriteHeader(status int) {
	w.ResponseRecorder.WriteHeader(status)
	w.sendHeader()
}

func (w *wire) Write(p []byte) (int, error) {
	n, err := w.ResponseRecorder.Write(p)
	if w.sendHeader(); strconv.Itoa(w.Body.Len()) == w.Header().Get("Content-Length") {
		w.end()
	}
	return n, err
}

func (w *wire) Flush() { w.sendHeader() }

func (w *wire) sendHeader() {
	if !w.sent {
		w.sent = true
		w.browser.jar.SetCookies(w.request.URL, (&http.Response{Header: w.Header()}).Cookies())
	}
}

func (w *wire) end() {
	if w.sendHeader(); !IsClosed(w.ended) {
		close(w.ended)
	}
}

// send starts a request. The channel is closed when the browser has the whole response.
func (b browser) send(handler http.Handler, method string) <-chan struct{} {
	request := httptest.NewRequest(method, "http://shop.example/", nil)
	for _, cookie := range b.jar.Cookies(request.URL) {
		request.AddCookie(cookie)
	}
	w := &wire{ResponseRecorder: httptest.NewRecorder(), request: request, browser: b, ended: make(chan struct{})}
	go func() {
		defer w.end()
		handler.ServeHTTP(w, request)
	}()
	return w.ended
}

// twoNodes returns the Guard of one node, a write on that node, and a check that a browser's next request to the other node sees it.
func twoNodes(t *testing.T) (guard *session.Guard, write func(context.Context), wantSeen func(browser)) {
	server := StartMemory(t)
	writer, _ := openNode(t, server)
	reader, _ := openNode(t, server)
	written, read := StringCache(t, writer, nil), StringCache(t, reader, nil)
	Check(t, written.Set(t.Context(), "k", "old"))
	time.Sleep(time.Second)
	show := newGuard(t, session.Options{}, reader).Middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if value, err := read.Get(r.Context(), "k"); value != "new" {
			t.Errorf("the next request read %q, %v", value, err)
		}
	}))
	return newGuard(t, session.Options{}, writer), func(ctx context.Context) {
		if _, err := read.Get(t.Context(), "k"); err != nil { // the other node has the old value in L1
			t.Error(err)
		}
		if err := written.Set(ctx, "k", "new"); err != nil {
			t.Error(err)
		}
	}, func(b browser) { b.get(show, "/") }
}

func TestAWriteBeforeTheEndOfAResponseIsSeen(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("x", 5000)
	say := func(text string) func(http.ResponseWriter) {
		return func(w http.ResponseWriter) { _, _ = io.WriteString(w, text) }
	}
	sized := func(w http.ResponseWriter) {
		w.Header().Set("Content-Length", "10000")
		say(large)(w)
	}
	for name, c := range map[string]struct {
		begin, end func(http.ResponseWriter)
		held       bool
	}{
		"status":  {func(w http.ResponseWriter) { w.WriteHeader(http.StatusOK) }, say(""), true},
		"small":   {say("a"), say("b"), true},
		"flushed": {func(w http.ResponseWriter) { w.(http.Flusher).Flush() }, say("b"), false},
		"large":   {say(large), say(""), false},
		"sized":   {sized, say(large), false},
		"copied":  {sized, func(w http.ResponseWriter) { _, _ = w.(io.ReaderFrom).ReadFrom(strings.NewReader(large)) }, false},
	} {
		for _, method := range []string{http.MethodPost, http.MethodGet} {
			for _, takes := range []time.Duration{3 * time.Second, 70 * time.Second} {
				RunVirtual(t, fmt.Sprint(name, " ", method, " ", takes), func(t *testing.T) {
					guard, write, wantSeen := twoNodes(t)
					b, began := newBrowser(), time.Now()
					<-b.send(guard.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						c.begin(w)
						time.Sleep(takes)
						write(r.Context())
						c.end(w)
					})), method)
					hasToken := c.held || method == http.MethodPost && takes < time.Minute
					if waited := time.Since(began) - takes; (waited < time.Second) != hasToken || waited >= 2*time.Second {
						t.Errorf("the end of the response waited %v", waited)
					}
					wantSeen(b)
				})
			}
		}
	}
}

func TestAnotherPostDoesNotShortenTheTokenOfAStream(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		guard, write, wantSeen := twoNodes(t)
		b := newBrowser()
		stream := b.send(guard.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.(http.Flusher).Flush()
			time.Sleep(10 * time.Second)
			write(r.Context())
		})), http.MethodPost)
		time.Sleep(time.Second)
		<-b.send(guard.Middleware(http.NotFoundHandler()), http.MethodPost)
		<-stream
		wantSeen(b)
		if time.Sleep(time.Minute); fenced(func() { wantSeen(b) }) {
			t.Error("the token does not end")
		}
	})
}

// The other request has left without the stream's token, so its response has a short one.
func TestAnEarlierPostDoesNotShortenTheTokenOfAStream(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		guard, write, wantSeen := twoNodes(t)
		b := newBrowser()
		earlier := b.send(guard.Middleware(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(time.Second) })), http.MethodPost)
		<-b.send(guard.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.(http.Flusher).Flush()
			<-earlier
			time.Sleep(10 * time.Second)
			write(r.Context())
		})), http.MethodPost)
		wantSeen(b)
		if time.Sleep(time.Minute); fenced(func() { wantSeen(b) }) {
			t.Error("the token does not end")
		}
	})
}

func TestAStreamWithoutAWriteDoesNotWait(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		guard, _, _ := twoNodes(t)
		began := time.Now()
		<-newBrowser().send(guard.Middleware(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.(http.Flusher).Flush() })), http.MethodGet)
		if waited := time.Since(began); waited > 0 {
			t.Errorf("it waited %v", waited)
		}
	})
}

func TestOuterMiddlewareSeesWhatTheHandlerHasSetInTheRequest(t *testing.T) {
	t.Parallel()
	guard, _ := guardAndWrite(t)
	mux := http.NewServeMux()
	mux.HandleFunc("POST /cart/{item}/{rest...}", func(_ http.ResponseWriter, r *http.Request) { r.RemoteAddr = r.FormValue("from") })
	seenAfter := func(handler http.Handler) string {
		r := httptest.NewRequest(http.MethodPost, "/cart/book/a/b", strings.NewReader("from=proxy"))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		serve(handler, r)
		return fmt.Sprintln(r.Pattern, r.PathValue("item"), r.PathValue("rest"), r.Form, r.PostForm, r.RemoteAddr)
	}
	if got, want := seenAfter(guard.Middleware(mux)), seenAfter(mux); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestUploadsLastUntilTheRequestEnds(t *testing.T) {
	t.Parallel()
	guard, _ := guardAndWrite(t)
	ctx, end := context.WithCancel(t.Context())
	defer end()
	request := httptest.NewRequestWithContext(ctx, http.MethodPost, "/", strings.NewReader(
		"--b\r\nContent-Disposition: form-data; name=\"f\"; filename=\"f\"\r\n\r\ncontent\r\n--b--\r\n"))
	request.Header.Set("Content-Type", "multipart/form-data; boundary=b")
	serve(guard.Middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		Check(t, r.ParseMultipartForm(0)) //nolint:gosec // the test's own body
	})), request)
	exists := func() bool {
		file, err := request.MultipartForm.File["f"][0].Open()
		return err == nil && file.Close() == nil
	}
	if request.MultipartForm == nil || !exists() {
		t.Fatal("the outer middleware cannot open the upload")
	}
	end()
	Eventually(t, "the temporary file is removed", func() bool { return !exists() })
}
