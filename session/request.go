package session

import (
	"context"
	"mime/multipart"
	"net/http"
	"strings"
)

// A request pairs the http.Request that the middleware received with the handler's copy, whose context records writes.
type request struct{ outer, inner *http.Request }

// copyBack copies what routers, parsers and other middleware have set in the handler's request to the outer request, so
// that outer middleware sees it. It writes only changed fields, because other goroutines may be reading the rest.
func (r request) copyBack() {
	outer, inner := r.outer, r.inner
	if outer.Pattern != inner.Pattern {
		outer.Pattern = inner.Pattern
		for segment := range strings.SplitSeq(inner.Pattern, "/") {
			if wildcard, ok := strings.CutPrefix(segment, "{"); ok && wildcard != "$}" {
				name := strings.TrimRight(wildcard, ".}")
				outer.SetPathValue(name, inner.PathValue(name))
			}
		}
	}
	update(&outer.Method, inner.Method)
	update(&outer.URL, inner.URL)
	update(&outer.Host, inner.Host)
	update(&outer.RemoteAddr, inner.RemoteAddr)
	update(&outer.RequestURI, inner.RequestURI)
	update(&outer.MultipartForm, inner.MultipartForm)
	if outer.Form == nil && inner.Form != nil {
		outer.Form = inner.Form
	}
	if outer.PostForm == nil && inner.PostForm != nil {
		outer.PostForm = inner.PostForm
	}
}

func update[T comparable](field *T, value T) {
	if *field != value {
		*field = value
	}
}

// removeUploads removes the temporary files of a multipart form that the handler has parsed, once the request has
// ended. net/http removes them only for its original request, and outer may be a copy.
func (r request) removeUploads(before *multipart.Form) {
	form, ctx := r.inner.MultipartForm, r.outer.Context()
	switch {
	case form == before || form == nil:
	case ctx.Done() == nil: // the context never ends, so remove the files now
		_ = form.RemoveAll()
	default:
		context.AfterFunc(ctx, func() { _ = form.RemoveAll() })
	}
}
