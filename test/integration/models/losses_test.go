package models_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestHiddenColumnIsRefusedUnlessTheCodecIsExplicit(t *testing.T) {
	type hook struct {
		URL    string
		Tenant string `db:"ws_id" json:"-"`
	}
	config := nearcache.Config[hook]{
		Prefix: Prefix,
		Load:   func(context.Context, string) (hook, error) { return hook{"/a", "acme"}, nil },
	}
	Virtual(t, func(t *testing.T) {
		for _, client := range []*nearcache.Client{
			Open(t, OptionsFor(StartMemory(t))), nearcachetest.NewClient(t, nearcache.Options{}),
		} {
			remedies := []string{"hook.Tenant", "a struct of your own", `nearcache:"-"`, "nearcache.JSON"}
			Mentions(t, errorOf(nearcache.New(client, config)), remedies...)
			Mentions(t, errorOf(nearcache.NewTagged(client, config, Tenants)), remedies...)

			accepting := config
			accepting.Codec = nearcache.JSON[hook]()
			Want(t, NewCache(t, client, accepting), "1", hook{URL: "/a"})
		}
	})
}

type document struct{ Title string }

var latin1 = document{"caf\xe9s"}

func TestChangedValueReachesItsReadersAndNoCache(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		config := (&table[document]{row: latin1}).config()
		documents := NewCache(t, Open(t, OptionsFor(server)), config)
		Want(t, documents, "1", latin1)
		Want(t, documents, "1", latin1)
		if stored, found := Stored(t, server, Prefix+"1"); found {
			t.Errorf("Redis holds %q", stored)
		}
		if why := documents.Explain(t.Context(), "1").String(); !strings.Contains(why, "Title is not UTF-8") {
			t.Errorf("Explain says: %s", why)
		}
	})
}

func TestChangedValueIsNoOnlyCopy(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		documents := newCache(t, nearcache.Config[document]{})
		Check(t, documents.Set(t.Context(), "1", document{"first"}))
		for _, err := range []error{
			documents.Set(t.Context(), "1", latin1),
			documents.SetMany(t.Context(), map[string]document{"1": latin1}),
			errorOf(documents.Update(t.Context(), "1", func(document, bool) (document, error) { return latin1, nil })),
		} {
			if !errors.Is(err, nearcache.ErrInvalidValue) {
				t.Errorf("a write returned %v", err)
			}
		}
		Want(t, documents, "1", document{"first"})
	})
}

func TestChangedCopyLeavesNoOldRow(t *testing.T) {
	type cache = *nearcache.Cache[document]
	for name, write := range map[string]func(context.Context, cache) error{
		"Set":     func(ctx context.Context, c cache) error { return c.Set(ctx, "1", latin1) },
		"SetMany": func(ctx context.Context, c cache) error { return c.SetMany(ctx, map[string]document{"1": latin1}) },
		"Update": func(ctx context.Context, c cache) error {
			return errorOf(c.Update(ctx, "1", func(document, bool) (document, error) { return latin1, nil }))
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			source := &table[document]{row: document{"first"}}
			config := source.config()
			config.Store = nil
			documents := newCache(t, config)
			Want(t, documents, "1", source.row)
			source.row = latin1
			Check(t, write(t.Context(), documents))
			Want(t, documents, "1", latin1)
		})
	}
}

func TestStoreSavesAChangedValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		source := &table[document]{row: document{"first"}}
		documents := newCache(t, source.config())
		Want(t, documents, "1", source.row)
		Check(t, documents.Set(t.Context(), "1", latin1))
		Want(t, documents, "1", latin1)
		updated, err := documents.Update(t.Context(), "1", unchanged)
		if err != nil || updated != latin1 || source.row != latin1 {
			t.Errorf("Update returned %q, %v, and the row is %q", updated, err, source.row)
		}
	})
}

func TestTestsLearnWhatAnOwnCodecLoses(t *testing.T) {
	type account struct{ Name, Tenant string }
	Virtual(t, func(t *testing.T) {
		var logs Logs
		client := nearcachetest.NewClient(t, nearcache.Options{Logger: logs.Logger()})
		Want(t, NewCache(t, client, nearcache.Config[account]{
			Load: func(context.Context, string) (account, error) { return account{"Ada", "secret"}, nil },
			Codec: nearcache.Codec[account]{
				Encode: func(a account) ([]byte, error) { return []byte(a.Name), nil },
				Decode: func(data []byte) (account, error) { return account{Name: string(data)}, nil },
			},
		}), "1", account{Name: "Ada"})
		if log := logs.String(); !strings.Contains(log, "account.Tenant") || strings.Contains(log, "secret") {
			t.Errorf("want the field and no data in the log:\n%s", log)
		}
	})
}
