package services

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	rounds        = 100 // of each tenant
	readsPerRound = 3
	rereads       = 5
	minRound      = 20 * time.Millisecond // so that items expire on a fast machine too
	maxPatience   = 8 * time.Millisecond
)

type request struct {
	tenant, endpoint string
	id               int
	round            int
	patience         time.Duration // when the client gives up; 0: never
}

func (r request) path() string {
	return fmt.Sprintf("/%s/%s/%d/%d", r.tenant, r.endpoint, r.id, r.round)
}

// endpointNames returns the sorted names of the endpoints that write, or of those that read.
func endpointNames(writing bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(endpoints)), func(name string) bool {
		return (len(endpoints[name].changes) > 0) != writing
	})
}

// plan returns the requests of a round: perhaps a write, and then reads. Only readers give up, because a write that
// was given up may or may not happen.
func plan(random *rand.Rand, tenant string, round int) (requests []request) {
	add := func(names []string, lastID int) *request {
		requests = append(requests, request{
			tenant: tenant, endpoint: names[random.IntN(len(names))],
			id: 1 + random.IntN(lastID), round: round,
		})
		return &requests[len(requests)-1]
	}
	if random.IntN(3) == 0 {
		write := add(endpointNames(true), lastPermanentID)
		if write.endpoint == "toggle-customer" {
			write.id = transientID
		}
	}
	for range readsPerRound {
		read := add(endpointNames(false), orphanID)
		if random.IntN(5) == 0 {
			read.patience = 1 + time.Duration(random.Int64N(int64(maxPatience)))
		}
	}
	return requests
}

// clients send the same requests to both services.
type clients struct {
	http     *http.Client
	uncached string
	cached   []string // the URL of each node
	start    time.Time
}

// run lets all tenants work at once, and returns the history.
func (c clients) run(seed int) (all history) {
	histories := make([]history, len(tenants))
	var running sync.WaitGroup
	for i, tenant := range tenants {
		running.Go(func() { histories[i] = c.runTenant(rand.New(rand.NewPCG(uint64(seed), uint64(1+i))), tenant) })
	}
	running.Wait()
	for _, h := range histories {
		all.uncached = append(all.uncached, h.uncached...)
		all.cached = append(all.cached, h.cached...)
	}
	return all
}

func (c clients) runTenant(random *rand.Rand, tenant string) (h history) {
	for _, name := range endpointNames(false) {
		for id := 1; id <= orphanID; id++ {
			h.uncached = append(h.uncached, c.send(c.uncached, request{tenant: tenant, endpoint: name, id: id}))
		}
	}
	pace := time.NewTicker(minRound)
	defer pace.Stop()
	for round := range rounds {
		requests := plan(random, tenant, round)
		uncached := c.askUncached(requests)
		h.cached = append(h.cached, c.askCached(random, requests)...)
		for _, e := range uncached {
			e.ended = time.Since(c.start)
			h.uncached = append(h.uncached, e)
		}
		<-pace.C
	}
	h.cached = append(h.cached, c.reread(tenant)...)
	return h
}

// reread sends each kind of read to one node several times in a row. So each cache has hits on a slow machine too,
// where items expire between the random reads.
func (c clients) reread(tenant string) (exchanges []exchange) {
	for _, name := range endpointNames(false) {
		for range rereads {
			exchanges = append(exchanges, c.send(c.cached[0], request{tenant: tenant, endpoint: name, id: 1, round: rounds}))
		}
	}
	return exchanges
}

// askUncached sends the requests one by one. It reads what a write has changed, so that the history has every state.
func (c clients) askUncached(requests []request) (exchanges []exchange) {
	for _, r := range requests {
		r.patience = 0
		exchanges = append(exchanges, c.send(c.uncached, r))
		for _, name := range endpoints[r.endpoint].changes {
			exchanges = append(exchanges, c.send(c.uncached, request{tenant: r.tenant, endpoint: name, id: r.id}))
		}
	}
	return exchanges
}

// askCached sends the requests at once, each to a random node.
func (c clients) askCached(random *rand.Rand, requests []request) []exchange {
	exchanges := make([]exchange, len(requests))
	var running sync.WaitGroup
	for i, r := range requests {
		url := c.cached[random.IntN(len(c.cached))]
		running.Go(func() { exchanges[i] = c.send(url, r) })
	}
	running.Wait()
	return exchanges
}

func (c clients) send(url string, r request) exchange {
	e := exchange{request: r, began: time.Since(c.start)}
	result, err := c.post(url, r)
	e.ended = time.Since(c.start)
	if err != nil {
		e.failure = err.Error()
	} else {
		e.answers = result
	}
	return e
}

// post uses POST for reads too, because net/http repeats a GET after a failure.
func (c clients) post(url string, r request) (result answers, err error) {
	timeout := harness.Patience
	if r.patience > 0 {
		timeout = r.patience
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	message, err := http.NewRequestWithContext(ctx, http.MethodPost, url+r.path(), nil)
	if err != nil {
		return nil, err
	}
	message.Header.Set(patienceHeader, r.patience.String())
	response, err := c.http.Do(message)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", response.Status, body)
	}
	err = json.Unmarshal(body, &result)
	return result, err
}
