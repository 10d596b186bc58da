package recipes

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
)

// A response is computed once, and then shared by all requests.
type response struct {
	body []byte
	etag string
}

// NewProductHandler serves GET /products/{id} from two caches. No writer has to know that the response exists.
func NewProductHandler(client *nearcache.Client, names, prices *nearcache.Cache[string]) (http.Handler, error) {
	responses, err := derived.New(client, derived.Config[string, response]{
		Name: "product-responses",
		Compute: func(ctx context.Context, id string) (response, error) {
			name, err := names.Get(ctx, id) // each read with ctx is an input
			if err != nil {
				return response{}, err
			}
			price, err := prices.Get(ctx, id)
			if err != nil {
				return response{}, err
			}
			body, err := json.Marshal(map[string]string{"name": name, "price": price})
			// The ETag depends only on the body, so all nodes agree on it.
			return response{body, fmt.Sprintf(`"%x"`, sha256.Sum256(body))}, err
		},
	})
	if err != nil {
		return nil, err
	}

	mux := http.NewServeMux()
	mux.HandleFunc("GET /products/{id}", func(w http.ResponseWriter, r *http.Request) {
		found, err := responses.Get(r.Context(), r.PathValue("id"))
		switch {
		case errors.Is(err, nearcache.ErrNotFound), errors.Is(err, nearcache.ErrInvalidKey):
			http.NotFound(w, r)
		case err != nil:
			log.Print(err)
			http.Error(w, "try again later", http.StatusServiceUnavailable)
		default:
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("Cache-Control", "no-cache") // clients must revalidate, or they would exceed the staleness bound
			w.Header().Set("ETag", found.etag)
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(found.body)) // answers If-None-Match with 304
		}
	})
	return mux, nil
}
