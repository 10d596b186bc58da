package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache"
)

// api serves the public routes.
type api struct {
	airports *nearcache.Cache[Airport]
	database database
	logger   *slog.Logger
}

func (a *api) handler() *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /airports/{code}", a.getAirport)
	mux.HandleFunc("PUT /airports/{code}", a.putAirport)
	return mux
}

// getAirport answers from the cache, with a value that is at most 1 s stale.
// A request with "Cache-Control: no-cache" sees every earlier write of any node.
func (a *api) getAirport(w http.ResponseWriter, r *http.Request) {
	code, ok := airportCode(w, r)
	if !ok {
		return
	}
	var options []nearcache.ReadOption
	if strings.Contains(r.Header.Get("Cache-Control"), "no-cache") {
		options = append(options, nearcache.Fresh())
	}
	// With a deadline, the read calls the loader itself if another node dies during its load.
	ctx, cancel := context.WithTimeout(r.Context(), 3*time.Second)
	defer cancel()
	began := time.Now()
	airport, err := a.airports.Get(ctx, code, options...)
	// curl -i shows this header, in milliseconds.
	w.Header().Set("Server-Timing", fmt.Sprintf("cache;dur=%.4f", time.Since(began).Seconds()*1000))
	if err != nil {
		a.fail(w, r, err)
		return
	}
	writeJSON(w, http.StatusOK, airport)
}

// putAirport commits an airport, and then invalidates it on every node.
//
// It invalidates instead of calling Set. The Sets of two requests could reach Redis in another order than their
// commits, and the older value would stay. After an invalidation, the next read loads the current row.
func (a *api) putAirport(w http.ResponseWriter, r *http.Request) {
	code, ok := airportCode(w, r)
	if !ok {
		return
	}
	var airport Airport
	decoder := json.NewDecoder(http.MaxBytesReader(w, r.Body, 64<<10))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&airport); err != nil {
		writeError(w, http.StatusBadRequest, "the body must be an airport, as GET returns it: "+err.Error())
		return
	}
	airport.IATA = cmp.Or(airport.IATA, code)
	if airport.IATA != code {
		writeError(w, http.StatusBadRequest, fmt.Sprintf("the body names %q, but the path names %q", airport.IATA, code))
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), 3*time.Second)
	defer cancel()
	unfinished, err := nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
		err := a.database.save(ctx, airport)
		if errors.Is(err, errNoConnection) {
			return err // nothing has changed, and an invalidation would add loads to a full pool
		}
		// Any other failed save may have committed, or may still commit. So the node repeats the invalidation a second
		// later. With a transaction, invalidate anywhere before its commit.
		return errors.Join(err, a.airports.Invalidate(ctx, code))
	})
	switch {
	case err != nil:
		a.fail(w, r, err)
	case unfinished:
		// This node retries the invalidation. Until Redis accepts it, other nodes may serve the old airport.
		writeJSON(w, http.StatusAccepted, airport)
	default:
		writeJSON(w, http.StatusOK, airport)
	}
}

// airportCode returns the code in the path, in upper case. Only a valid code becomes a key. Otherwise anybody could
// fill Redis with cached not-found results.
func airportCode(w http.ResponseWriter, r *http.Request) (code string, ok bool) {
	code = strings.ToUpper(r.PathValue("code"))
	if len(code) != 3 || strings.Trim(code, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != "" {
		writeError(w, http.StatusBadRequest, fmt.Sprintf("%q is not an airport code: three letters", code))
		return "", false
	}
	return code, true
}

// fail answers a request whose work failed. Only the log gets the cause.
func (a *api) fail(w http.ResponseWriter, r *http.Request, err error) {
	switch {
	case errors.Is(err, nearcache.ErrNotFound):
		writeError(w, http.StatusNotFound, "no such airport")
		return
	case r.Context().Err() != nil:
		return // the client has gone
	}
	a.logger.ErrorContext(r.Context(), "request failed", "method", r.Method, "path", r.URL.Path, "error", err)
	w.Header().Set("Retry-After", "1")
	writeError(w, http.StatusServiceUnavailable, "try again later")
}

func writeError(w http.ResponseWriter, status int, message string) {
	writeJSON(w, status, map[string]string{"error": message})
}

func writeJSON(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ") // for people with curl
	_ = encoder.Encode(body)    // fails only if the client has gone
}
