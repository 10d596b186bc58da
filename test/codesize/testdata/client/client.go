// Package client uses a Client that another package has opened.
package client

import (
	"context"
	"net/http"

	"github.com/go-nearcache/nearcache"
)

// Handler serves the health of a client.
func Handler(c *nearcache.Client) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/health", c.HealthHandler())
	mux.Handle("/inspect", nearcache.InspectHandler(c))
	return mux
}

// Stop reports the hits of a client, and closes it.
func Stop(ctx context.Context, c *nearcache.Client) (hits uint64, err error) {
	return c.Stats().Caches["users"].LocalHits, c.Close(ctx)
}
