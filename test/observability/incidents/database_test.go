//go:build full

package incidents

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// A database is the source of a fleet: a process of its own, as far as the nodes can tell. Its rows are numbers that grow.
type database struct {
	url    string
	server *http.Server
	client *http.Client
	done   chan struct{}

	latency atomic.Int64 // of each load, in nanoseconds

	mu   sync.Mutex
	rows map[string]int
}

func startDatabase() (*database, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	d := &database{
		url:    "http://" + listener.Addr().String() + "/",
		client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 4}},
		done:   make(chan struct{}),
		rows:   make(map[string]int),
	}
	d.server = &http.Server{Handler: http.HandlerFunc(d.answer), ReadHeaderTimeout: 5 * time.Second}
	go func() {
		defer close(d.done)
		_ = d.server.Serve(listener)
	}()
	return d, nil
}

func (d *database) answer(w http.ResponseWriter, r *http.Request) {
	d.mu.Lock()
	defer d.mu.Unlock()
	fmt.Fprint(w, d.rows[r.URL.Path])
}

// change commits a new row.
func (d *database) change(id string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rows["/"+id]++
}

// load is the loader of the nodes.
func (d *database) load(ctx context.Context, id string) (string, error) {
	pause(ctx, time.Duration(d.latency.Load()))
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, d.url+id, nil)
	if err != nil {
		return "", err
	}
	response, err := d.client.Do(request)
	if err != nil {
		return "", fmt.Errorf("the database does not answer: %w", err)
	}
	defer response.Body.Close()
	row, err := io.ReadAll(response.Body)
	return string(row), err
}

// stop ends the database as a crash does.
func (d *database) stop() {
	_ = d.server.Close()
	<-d.done
	d.client.CloseIdleConnections()
}
