package main

import (
	"context"
	"errors"
	"net"
	"net/http"
	"time"
)

// A server serves one address in the background.
type server struct {
	http  *http.Server
	url   string
	ended chan error // gets the result of Serve, and is then closed
}

func startServer(address string, handler http.Handler) (*server, error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	s := &server{
		http: &http.Server{
			Handler:           handler,
			ReadHeaderTimeout: 3 * time.Second, // Shutdown waits this long for a connection without a request
			ReadTimeout:       10 * time.Second,
			WriteTimeout:      10 * time.Second,
			IdleTimeout:       time.Minute,
		},
		url:   "http://" + listener.Addr().String(),
		ended: make(chan error, 1),
	}
	go func() {
		defer close(s.ended)
		s.ended <- s.http.Serve(listener)
	}()
	return s, nil
}

// shutdown lets running requests finish until ctx ends, and then closes their connections.
func (s *server) shutdown(ctx context.Context) error {
	err := errors.Join(s.http.Shutdown(ctx), s.http.Close())
	serveErr := <-s.ended
	if errors.Is(serveErr, http.ErrServerClosed) {
		return err
	}
	return errors.Join(err, serveErr)
}
