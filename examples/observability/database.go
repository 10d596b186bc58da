package main

import (
	"context"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache"
)

// databaseLatency is what a load takes at least.
const databaseLatency = 8 * time.Millisecond

const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"

// Airport is the value that the nodes cache.
type Airport struct {
	IATA string `json:"iata"` // three letters, the key
	Name string `json:"name"`
}

func newAirport(code string) Airport { return Airport{IATA: code, Name: code + " airport"} }

// loadAirport stands for a query. Every code of three letters exists.
func loadAirport(ctx context.Context, code string) (Airport, error) {
	pause(ctx, databaseLatency)
	if err := ctx.Err(); err != nil {
		return Airport{}, err
	}
	if len(code) != 3 || strings.Trim(code, letters) != "" {
		return Airport{}, nearcache.ErrNotFound
	}
	return newAirport(code), nil
}

// allAirports returns the airports that the nodes read and write.
func allAirports() []Airport {
	var airports []Airport
	for _, second := range letters {
		for _, third := range letters {
			airports = append(airports, newAirport(string([]rune{'A', second, third})))
		}
	}
	return airports
}
