package main

import (
	"net/http"

	"github.com/go-nearcache/nearcache"
)

// adminHandler serves probes, metrics and inspection. Its answers name servers and keys, so keep its port private.
func adminHandler(stopping <-chan struct{}, client *nearcache.Client, metrics http.Handler) http.Handler {
	mux := http.NewServeMux()

	// Liveness ignores Redis, because a restart does not end an outage.
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusOK) })

	// Readiness stays 200 while Redis is down, because the loader still answers. The body then says what is wrong.
	health := client.HealthHandler()
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-stopping:
			writeError(w, http.StatusServiceUnavailable, "shutting down")
		default:
			health.ServeHTTP(w, r)
		}
	})

	mux.Handle("GET /metrics", metrics)
	mux.Handle("GET /nearcache", nearcache.InspectHandler(client)) // try ?cache=airports&key=SIN
	mux.HandleFunc("GET /stats", func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, client.Stats())
	})
	return mux
}
