// Package promserver is a small Prometheus for tests. It scrapes exporters, stores their samples, and evaluates queries
// and alert rules with Prometheus's own engine. The caller passes the time, so a test can run faster than the clock.
package promserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
)

// A Server is for one goroutine.
type Server struct {
	engine  *promql.Engine
	scraped recording
	active  map[string]time.Time // since when the expression of an alert has held
}

// New returns a Server that has seen nothing. The caller closes it.
func New() *Server {
	return &Server{
		engine:  promql.NewEngine(promql.EngineOpts{MaxSamples: 1e7, Timeout: time.Minute, Parser: parser.NewParser(parser.Options{})}),
		scraped: recording{},
		active:  make(map[string]time.Time),
	}
}

// Close ends the engine.
func (s *Server) Close() error { return s.engine.Close() }

// Scrape takes what an exporter says. Each series gets the labels of the target, which no other exporter may have.
func (s *Server) Scrape(ctx context.Context, exporter http.Handler, target labels.Labels, at time.Time) error {
	request := httptest.NewRequestWithContext(ctx, http.MethodGet, "/metrics", nil)
	request.Header.Set("Accept", "application/openmetrics-text; version=1.0.0; charset=utf-8")
	response := httptest.NewRecorder()
	exporter.ServeHTTP(response, request)
	if response.Code != http.StatusOK {
		return fmt.Errorf("the exporter of %v answers %d: %s", target, response.Code, response.Body)
	}
	parse, err := textparse.New(response.Body.Bytes(), response.Header().Get("Content-Type"), labels.NewSymbolTable(), textparse.ParserOptions{})
	if err != nil {
		return fmt.Errorf("the exporter of %v: %w", target, err)
	}
	for {
		entry, err := parse.Next()
		if errors.Is(err, io.EOF) {
			s.scraped.end(target, at.UnixMilli())
			return nil
		}
		if err != nil {
			return fmt.Errorf("the exporter of %v: %w", target, err)
		}
		if entry != textparse.EntrySeries {
			continue
		}
		_, _, value := parse.Series()
		var series labels.Labels
		parse.Labels(&series)
		builder := labels.NewBuilder(series)
		target.Range(func(l labels.Label) { builder.Set(l.Name, l.Value) })
		s.scraped.add(builder.Labels(), at.UnixMilli(), value)
	}
}

// Forget ends the series of a target that is no longer there.
func (s *Server) Forget(target labels.Labels, at time.Time) { s.scraped.end(target, at.UnixMilli()) }

// Query evaluates an expression.
func (s *Server) Query(ctx context.Context, expression string, at time.Time) (promql.Vector, error) {
	query, err := s.engine.NewInstantQuery(ctx, s.scraped, nil, expression, at)
	if err != nil {
		return nil, fmt.Errorf("%w in %s", err, expression)
	}
	defer query.Close()
	vector, err := query.Exec(ctx).Vector()
	if err != nil {
		return nil, fmt.Errorf("%w in %s", err, expression)
	}
	return slices.Clone(vector), nil
}
