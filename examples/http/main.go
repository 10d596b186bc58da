// Command http is a service with the set-up that we recommend for production. One process is one node.
//
//	go run ./http
//	curl -i localhost:8080/airports/SIN
//	curl localhost:9464/readyz
//
// Read cache.go first. This file has the order of start-up and shutdown, and config.go lists the environment variables.
package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// shutdownTimeout bounds each of the four steps of the shutdown. Their sum and DRAIN_DELAY must fit into the grace
// period of your platform, which is 30 s by default in Kubernetes.
const shutdownTimeout = 5 * time.Second

func main() {
	logger := slog.New(slog.NewJSONHandler(os.Stderr, nil))
	slog.SetDefault(logger)
	cfg, err := readConfig(os.Getenv)
	if err != nil {
		logger.Error("invalid configuration", "error", err)
		os.Exit(2)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	if err := run(ctx, cfg, fileDatabase{cfg.dataDir}, logger); err != nil {
		logger.Error("the service failed", "error", err)
		os.Exit(1)
	}
}

// run serves until ctx ends. The deferred calls then stop the parts in reverse order. So running requests finish while
// the cache still works, and the cache delivers its pending invalidations while telemetry still works.
func run(ctx context.Context, cfg config, db database, logger *slog.Logger) (err error) {
	// Each step gets its own deadline, because ctx has ended by then, and a slow step must not starve the next.
	shutDown := func(step func(context.Context) error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		err = errors.Join(err, step(ctx))
	}

	otel, err := newTelemetry(ctx, cfg.exportTraces)
	if err != nil {
		return err
	}
	defer shutDown(otel.shutdown)

	client, err := openClient(ctx, cfg, otel, logger)
	if err != nil {
		return err
	}
	defer shutDown(client.Close)
	airports, err := newAirportCache(client, db)
	if err != nil {
		return err
	}

	admin, err := startServer(cfg.adminAddr, adminHandler(ctx.Done(), client, otel.metricsHandler()))
	if err != nil {
		return err
	}
	defer shutDown(admin.shutdown)

	routes := &api{airports: airports, database: db, logger: logger}
	public, err := startServer(cfg.httpAddr, otel.traced(routes.handler()))
	if err != nil {
		return err
	}
	defer shutDown(public.shutdown)

	logger.Info("serving", "api", public.url, "admin", admin.url)
	select {
	case err := <-public.ended:
		return err
	case err := <-admin.ended:
		return err
	case <-ctx.Done():
		logger.Info("shutting down")
		time.Sleep(cfg.drainDelay) // /readyz fails now, but requests arrive until the load balancer has noticed
		return nil
	}
}
