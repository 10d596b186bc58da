package session

import (
	"cmp"
	"net/http"
	"reflect"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/wrote"
)

// Header is the HTTP header that carries the token, in responses and in requests. It is for clients without a cookie jar.
const Header = "Nearcache-Token"

// Middleware fences before a request that carries a token, in the cookie or in [Header]. It adds both to the response of a request
// that wrote, or that Options.MayWrite selects. Put it outside all middleware that reads or writes Redis, such as a session manager.
//
// A handler may write to Redis after it has begun its response: the header waits until the handler returns, flushes, hijacks the
// connection, or has written more than 4 KiB. A later write gets no token. A streaming handler sends [Guard.Token] in its own messages.
func (g *Guard) Middleware(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, err := g.Begin(r.Context(), g.tokenOf(r))
		if err != nil && g.options.OnFenceError != nil && !g.options.OnFenceError(w, r, err) {
			return
		}
		if g.options.MayWrite(r) {
			wrote.Note(ctx)
		}
		response := &response{ResponseWriter: w, guard: g, ctx: ctx}
		defer response.finish() // also after a panic, which an outer handler may answer
		inner := r.WithContext(ctx)
		defer func() {
			if inner.MultipartForm != nil && inner.MultipartForm != r.MultipartForm {
				_ = inner.MultipartForm.RemoveAll() // net/http does so only for its own request
			}
		}()
		next.ServeHTTP(response, inner)
	})
}

func (g *Guard) tokenOf(r *http.Request) string {
	if token := r.Header.Get(Header); token != "" {
		return token
	}
	if cookie, err := r.Cookie(g.options.Cookie.Name); err == nil {
		return cookie.Value
	}
	return ""
}

func (g *Guard) addToken(header http.Header) {
	header.Set(Header, g.token)
	header.Add("Set-Cookie", g.cookie)
}

func hasUnsafeMethod(r *http.Request) bool {
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return false
	}
	return true
}

func completeCookie(cookie http.Cookie, token string, lifetime time.Duration) http.Cookie {
	if reflect.ValueOf(cookie).IsZero() {
		cookie.HttpOnly, cookie.SameSite = true, http.SameSiteLaxMode
	}
	cookie.Name, cookie.Path = cmp.Or(cookie.Name, "nearcache_wrote"), cmp.Or(cookie.Path, "/")
	// Some cookie jars count Max-Age from the start of the current second. Expires would compare the clocks of two machines.
	cookie.Value, cookie.MaxAge, cookie.Expires = token, roundUp(lifetime, time.Second)+1, time.Time{}
	return cookie
}
