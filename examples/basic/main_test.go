package main

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/exampletest"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
)

func TestMain(m *testing.M) { leakcheck.Main(exampletest.With(m, exampletest.Redis)) }

func TestRedisURL(t *testing.T) {
	t.Setenv("REDIS_URL", "redis://production.invalid") // often a real service's Redis, so it must be ignored
	for address, want := range map[string]string{
		"":                            "redis://127.0.0.1:6379",
		"cache:6380":                  "redis://cache:6380",
		"redis://:sesame@cache":       "redis://:sesame@cache",
		"rediss://ada:sesame@cache/2": "rediss://ada:sesame@cache/2",
	} {
		t.Setenv("REDIS_ADDR", address)
		if got := redisURL(); got != want {
			t.Errorf("REDIS_ADDR=%s: got %s, want %s", address, got, want)
		}
	}
}

func Example() {
	main()
	// Output:
	// query for user 42
	// {Ada London} from own-load
	// {Ada London} from redis
	// {Ada London} from l1
	// query for user 42
	// {Ada Turin} from own-load
	// {Ada Turin} from redis
	// {Ada Turin} from l1
}
