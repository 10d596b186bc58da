package session

import (
	"cmp"
	"net/http"
	"reflect"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/causal"
)

// Header is the HTTP header that carries the token, in responses and in requests. It is for clients without a cookie jar.
const Header = "Nearcache-Token"

// Middleware calls Fence on the clients before it serves a request that carries a token, in the cookie or in [Header].
// It adds the cookie and the header to the response of a request that wrote, or that Options.MayWrite selects. Put
// Middleware outside all middleware that reads or writes Redis, such as a session manager.
//
// A handler may write to Redis until its response ends. So the header is held back until the handler returns, flushes,
// or has written more than 4 KiB. The package comment describes longer responses. A handler that hijacks the connection
// sends [Guard.Token] in its own messages.
func (g *Guard) Middleware(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		received := g.tokenOf(r)
		ctx, err := g.Begin(r.Context(), received)
		if err != nil && g.options.OnFenceError != nil && !g.options.OnFenceError(w, r, err) {
			return
		}
		if g.options.MayWrite(r) {
			causal.NoteWrite(ctx)
		}
		request := request{outer: r, inner: r.WithContext(ctx)}
		defer request.removeUploads(r.MultipartForm)
		response := &response{ResponseWriter: w, guard: g, ctx: ctx, request: request, renews: received == g.long.text}
		defer response.finish() // also runs after a panic, because an outer handler may still respond
		next.ServeHTTP(response, request.inner)
	})
}

func (g *Guard) tokenOf(r *http.Request) string {
	if token := r.Header.Get(Header); token != "" {
		return token
	}
	for _, suffix := range [...]string{"", longSuffix} {
		if cookie, err := r.Cookie(g.options.Cookie.Name + suffix); err == nil {
			return cookie.Value
		}
	}
	return ""
}

func (t token) addTo(header http.Header) {
	header.Set(Header, t.text)
	header["Set-Cookie"] = append(header["Set-Cookie"], t.cookies...)
}

func hasUnsafeMethod(r *http.Request) bool {
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return false
	}
	return true
}

func completeCookie(cookie http.Cookie) http.Cookie {
	if reflect.ValueOf(cookie).IsZero() {
		cookie.HttpOnly, cookie.SameSite = true, http.SameSiteLaxMode
	}
	cookie.Name, cookie.Path = cmp.Or(cookie.Name, "nearcache_wrote"), cmp.Or(cookie.Path, "/")
	cookie.Value, cookie.Expires = "", time.Time{} // Expires would depend on the client's clock
	return cookie
}
