package adoption_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A token is a name followed by its expiry.
func token(name string, life time.Duration) string {
	return name + " " + time.Now().Add(life).Format(time.RFC3339Nano)
}

func untilItsEnd(_, token string) nearcache.EntryOptions {
	_, text, _ := strings.Cut(token, " ")
	end, _ := time.Parse(time.RFC3339Nano, text)
	return nearcache.Until(end)
}

func wantToken(t *testing.T, token string, err error, name string) {
	t.Helper()
	if !strings.HasPrefix(token, name) || err != nil {
		t.Errorf("got %q, %v, want the %s token", token, err, name)
	}
}

// An issuer counts its tokens, which last an hour.
type issuer struct{ issued atomic.Int64 }

func (i *issuer) load(context.Context, string) (string, error) {
	i.issued.Add(1)
	return token("new", time.Hour), nil
}

func tokenConfig(load func(context.Context, string) (string, error)) nearcache.Config[string] {
	return nearcache.Config[string]{Codec: nearcache.String(), Entry: untilItsEnd, Load: load}
}

// withOldToken starts a Redis in which another release has stored a token of a minute for a day.
func withOldToken(t *testing.T) *Memory {
	server := StartMemory(t)
	server.Do(t, "SET", Prefix+"k", token("old", time.Minute), "EX", "86400")
	return server
}

func TestFetchedValuePastItsExpiryIsAMiss(t *testing.T) {
	type cache = *nearcache.Cache[string]
	get := func(options ...nearcache.ReadOption) func(*testing.T, *nearcache.Client, cache) (string, error) {
		return func(t *testing.T, _ *nearcache.Client, c cache) (string, error) {
			return c.Get(t.Context(), "k", options...)
		}
	}
	for name, read := range map[string]func(*testing.T, *nearcache.Client, cache) (string, error){
		"Get": get(), "Fresh": get(nearcache.Fresh()), "NoStore": get(nearcache.NoStore),
		"GetMany": func(t *testing.T, _ *nearcache.Client, c cache) (string, error) {
			tokens, err := c.GetMany(t.Context(), []string{"k", "other"})
			return tokens["k"], err
		},
		"Update": func(t *testing.T, _ *nearcache.Client, c cache) (string, error) {
			return c.Update(t.Context(), "k", func(current string, _ bool) (string, error) { return current, nil })
		},
		"derived": func(t *testing.T, client *nearcache.Client, c cache) (string, error) {
			pages, err := derived.New(client, derived.Config[string, string]{
				Name: "pages", Compute: func(ctx context.Context, key string) (string, error) { return c.Get(ctx, key) },
			})
			Check(t, err)
			return pages.Get(t.Context(), "k")
		},
	} {
		for _, noMarkers := range []bool{false, true} {
			RunVirtual(t, name+map[bool]string{true: ", NoMarkers"}[noMarkers], func(t *testing.T) {
				client, config := Open(t, OptionsFor(withOldToken(t))), tokenConfig(new(issuer).load)
				config.NoMarkers = noMarkers
				tokens := NewCache(t, client, config)
				got, err := tokens.Get(t.Context(), "k")
				wantToken(t, got, err, "old")
				time.Sleep(time.Minute)
				got, err = read(t, client, tokens)
				wantToken(t, got, err, "new")
			})
		}
	}
}

func TestLoadReplacesAnExpiredValueForAllNodes(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, source := withOldToken(t), new(issuer)
		time.Sleep(time.Hour)
		first := Open(t, OptionsFor(server))
		for _, client := range []*nearcache.Client{first, Open(t, OptionsFor(server))} {
			got, err := NewCache(t, client, tokenConfig(source.load)).Get(t.Context(), "k")
			wantToken(t, got, err, "new")
		}
		if stats := StatsOf(first); source.issued.Load() != 1 || stats.RemoteHits != 0 || stats.RemoteMisses != 1 {
			t.Errorf("%d loads, and %d hits and %d misses in Redis", source.issued.Load(), stats.RemoteHits, stats.RemoteMisses)
		}
	})
}

func TestExpiredValueDoesNotHideAFailure(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := withOldToken(t)
		time.Sleep(time.Hour)
		down := func(context.Context, string) (string, error) { return "", io.EOF }
		got, err := NewCache(t, Open(t, OptionsFor(server)), tokenConfig(down)).Get(t.Context(), "k")
		if !errors.Is(err, io.EOF) {
			t.Errorf("got %q, %v", got, err)
		}
	})
}

// Get has no loader, so it takes what Redis holds. GetFunc joins its fetch.
func TestExpiredValueOfASharedFetchIsAMissForGetFunc(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := withOldToken(t)
		time.Sleep(time.Hour)
		tokens := NewCache(t, Open(t, OptionsFor(server)), tokenConfig(nil))
		server.SetLatency(10 * time.Millisecond)
		plain := Reading(t.Context(), tokens, "k")
		time.Sleep(time.Millisecond)
		got, err := tokens.GetFunc(t.Context(), "k", new(issuer).load)
		wantToken(t, got, err, "new")
		answer := <-plain
		wantToken(t, answer.Value, answer.Err, "old")
	})
}

func TestStaleWhileRevalidatePostponesTheMiss(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		config := tokenConfig(new(issuer).load)
		config.StaleWhileRevalidate = time.Minute
		config.DetachedRefresh = true
		tokens := NewCache(t, Open(t, OptionsFor(withOldToken(t))), config)
		time.Sleep(119 * time.Second)
		got, err := tokens.Get(t.Context(), "k")
		wantToken(t, got, err, "old")
		time.Sleep(time.Second)
		got, err = tokens.Get(t.Context(), "k")
		wantToken(t, got, err, "new")
	})
}

func TestUnstorableValueHasNotExpired(t *testing.T) {
	for name, entry := range map[string]func() nearcache.EntryOptions{
		"NoStore":        func() nearcache.EntryOptions { return nearcache.EntryOptions{NoStore: true} },
		"a negative TTL": func() nearcache.EntryOptions { return nearcache.EntryOptions{TTL: -time.Hour} },
		"no end":         func() nearcache.EntryOptions { return nearcache.Until(time.Time{}) },
		"a panic":        func() nearcache.EntryOptions { panic("no expiry") },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server, config := withOldToken(t), tokenConfig(new(issuer).load)
			config.Entry = func(string, string) nearcache.EntryOptions { return entry() }
			time.Sleep(time.Hour)
			got, err := NewCache(t, Open(t, OptionsFor(server)), config).Get(t.Context(), "k")
			wantToken(t, got, err, "old")
		})
	}
}
