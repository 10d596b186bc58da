package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9/logging"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

const (
	pageQuery       = 2 * time.Millisecond
	pageConnections = 40 // to the database

	// These are steps of compute: about 500 µs for the handler, and 50 µs for the database's driver.
	handlerSteps = 250_000
	driverSteps  = 25_000
)

// A pageService is the program that an instance of a quota event runs. The drill calls its exported methods through
// net/rpc, so requests arrive as on one HTTP/2 connection.
type pageService struct {
	way    *readWay
	config pageConfig
	reader *pageReader
	traces trace.TracerProvider

	connections chan struct{}
	queries     atomic.Int64
	log         logLines
}

// The arguments are aliases, because net/rpc refuses unexported types.
type (
	pageConfig = struct {
		Service  serviceConfig
		Traced   bool
		Distance time.Duration
		Profile  string // the file for a CPU profile, or ""
	}
	pageReply = struct {
		Failed bool
		ReadAt []int64 // of each row, or 0 if it is absent
	}
	pageReport = struct {
		Queries int64
		Log     []string // the distinct warnings and errors
	}
)

// A row is an item of about 2 KB.
type row struct {
	ReadAt int64 // when it was read from the database, in Unix nanoseconds
	Fields []field
}

type field struct{ Name, Value string }

var rowFields = lists.Map(numbers(0, 40), func(i int) field {
	return field{fmt.Sprint("field-", i), "some text of a column"}
})

func newRow() row { return row{time.Now().UnixNano(), rowFields} }

func (r row) encoded() string {
	data, _ := json.Marshal(r) // a row has only plain fields
	return string(data)
}

func newPageService(way *readWay, config pageConfig) *pageService {
	s := new(pageService)
	s.configure(way, config)
	return s
}

func (s *pageService) configure(way *readWay, config pageConfig) {
	s.way, s.config = way, config
	s.connections = make(chan struct{}, pageConnections)
	s.traces = noop.NewTracerProvider()
	if config.Traced {
		s.traces = sdktrace.NewTracerProvider(sdktrace.WithBatcher(tracetest.NewNoopExporter()))
	}
}

// Open connects to Redis.
func (s *pageService) Open(config pageConfig, _ *bool) (err error) {
	runtime.GOMAXPROCS(2) // what Go chooses under a limit of up to two cores
	logging.Disable()
	s.configure(wayNamed(config.Service.Side), config)
	s.reader, err = s.way.open(context.Background(), s)
	return err
}

// Warm brings all items into L1, and starts the profile.
func (s *pageService) Warm(bool, *bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), patientDeadline)
	defer cancel()
	keys := lists.Map(numbers(0, pageItems), strconv.Itoa)
	pages := slices.Collect(slices.Chunk(keys, pageSize))
	for range 3 { // a load, a fetch, and a computation that is kept
		failures := make([]error, len(pages))
		background.ForEach(len(pages), func(i int) { _, failures[i] = s.reader.read(ctx, pages[i]) })
		if err := cmp.Or(failures...); err != nil {
			return fmt.Errorf("drills: %s fails before the event: %w", s.way.name, err)
		}
	}
	runtime.GC()
	s.queries.Store(0)
	if s.config.Profile == "" {
		return nil
	}
	file, err := os.Create(s.config.Profile)
	if err != nil {
		return err
	}
	return pprof.StartCPUProfile(file)
}

// Read serves one request.
func (s *pageService) Read(items []int, reply *pageReply) error {
	ctx, cancel := context.WithTimeout(context.Background(), pageDeadline)
	defer cancel()
	ctx, span := s.traces.Tracer("drills").Start(ctx, "page")
	defer span.End()
	compute(handlerSteps / 2)
	rows, err := s.reader.read(ctx, lists.Map(items, strconv.Itoa))
	if reply.Failed = err != nil; !reply.Failed {
		compute(handlerSteps / 2)
		reply.ReadAt = lists.Map(rows, func(r row) int64 { return r.ReadAt })
	}
	return nil
}

// Report also ends the profile.
func (s *pageService) Report(_ bool, report *pageReport) error {
	pprof.StopCPUProfile()
	report.Queries, report.Log = s.queries.Load(), s.log.distinct()
	return nil
}

func (s *pageService) load(ctx context.Context, _ string) (row, error) {
	select {
	case s.connections <- struct{}{}:
		defer func() { <-s.connections }()
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return row{}, ctx.Err()
	}
	s.queries.Add(1)
	compute(driverSteps)
	return newRow(), background.Pause(ctx, pageQuery)
}

func (s *pageService) loadMany(ctx context.Context, keys []string) (map[string]row, error) {
	loaded, err := s.load(ctx, "")
	if err != nil {
		return nil, err
	}
	rows := make(map[string]row, len(keys))
	for _, key := range keys {
		rows[key] = loaded
	}
	return rows, nil
}

// computed keeps the compiler from removing the loop of compute.
var computed atomic.Uint64

func compute(steps int) {
	var random rand.PCG
	for range steps {
		random.Uint64()
	}
	computed.Store(random.Uint64())
}

// logLines collects the messages of a logger.
type logLines struct {
	mu    sync.Mutex
	lines []string
}

func (l *logLines) logger() *slog.Logger {
	onlyText := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key != slog.MessageKey && a.Key != "error" {
			return slog.Attr{}
		}
		return a
	}
	return slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelWarn, ReplaceAttr: onlyText}))
}

func (l *logLines) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, strings.TrimSpace(string(line)))
	return len(line), nil
}

func (l *logLines) distinct() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Compact(slices.Sorted(slices.Values(l.lines)))
}
