// TestGuide runs these tests of docs/values.md.
package main

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"text/template"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestOwnStructCarriesAHiddenColumn(t *testing.T) {
	var logs harness.Logs
	client = nearcachetest.NewRedis(t).NewClient(t, nearcache.Options{Prefixes: []string{"account:"}, Logger: logs.Logger()})
	queryAccount = func(_ context.Context, id string) (Account, error) { return Account{id, true, "hash"}, nil }
	accounts := must(nearcache.New(client, nearcache.Config[CachedAccount]{Name: "accounts", Prefix: "account:", Load: loadAccount}))
	if !must(accounts.Get(ctx, "1")).Suspended {
		t.Error("a suspended account reads as active")
	}
	if log := logs.String(); strings.Contains(log, "WARN") {
		t.Error(log)
	}
}

func TestProtobufReachesAnotherNode(t *testing.T) {
	redis := nearcachetest.NewRedis(t)
	var rows source[*Invoice]
	node := func() *nearcache.Cache[*Invoice] {
		config := invoiceConfig
		config.Load = rows.load
		return must(nearcache.New(redis.NewClient(t, nearcache.Options{Prefixes: []string{"invoice:"}}), config))
	}
	first, second := node(), node()
	for key, want := range map[string]*Invoice{"a zero in a oneof": structpb.NewNumberValue(0), "empty": {}} {
		rows.set(want, nil)
		must(first.Get(ctx, key))
		if got := must(second.Get(ctx, key)); !proto.Equal(got, want) {
			t.Errorf("%s: got %v", key, got)
		}
	}
	rows.wantCalls(t, 2)
}

func TestEncryptedValuesSurviveAChangeOfTheKey(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const secret = "a signing key"
		redis := harness.StartMemory(t)
		rows := source[string]{value: secret}
		node := func(key byte) *nearcache.Cache[string] {
			return must(nearcache.New(harness.Open(t, harness.OptionsFor(redis)), nearcache.Config[string]{
				Name: "secrets", Prefix: harness.Prefix, Load: rows.load,
				Codec:   must(encrypted(nearcache.JSON[string](), bytes.Repeat([]byte{key}, 32))),
				Version: "key" + string(key),
			}))
		}
		for _, key := range []byte("1212") {
			if got := must(node(key).Get(ctx, "1")); got != secret {
				t.Errorf("a node with key %c reads %q", key, got)
			}
		}
		rows.wantCalls(t, 2) // once for each key
		if stored := must(redis.Command(ctx, "GET", harness.Prefix+"1").ToString()); strings.Contains(stored, secret) {
			t.Errorf("Redis holds %q", stored)
		}
	})
	if _, err := encrypted(nearcache.String(), []byte("too short")); err == nil {
		t.Error("a short key is accepted")
	}
}

func TestLocalClientSharesOnlyInvalidations(t *testing.T) {
	var rows source[string]
	a, b := twoBuses(t)
	var nodes []*nearcache.Cache[string]
	for _, client := range []*nearcache.Client{must(openLocalClient(ctx, a)), must(openLocalClient(ctx, b))} {
		t.Cleanup(func() { check(client.Close(ctx)) })
		nodes = append(nodes, must(nearcache.New(client, nearcache.Config[string]{Name: "secrets", Prefix: "secret:", Load: rows.load})))
	}
	rows.set("old", nil)
	must(nodes[0].Get(ctx, "1"))
	must(nodes[1].Get(ctx, "1"))
	rows.wantCalls(t, 2) // Redis has no value for the second node

	rows.set("new", nil)
	check(nodes[0].Invalidate(ctx, "1"))
	if got := must(nodes[1].Get(ctx, "1", nearcache.Fresh())); got != "new" {
		t.Errorf("the other node reads %q", got)
	}
}

func TestTemplateLivesInADerivedValue(t *testing.T) {
	client = newTestClient(t)
	var text source[string]
	texts := must(nearcache.New(client, nearcache.Config[string]{Name: "texts", Prefix: "user:", Load: text.load}))
	templates := must(derived.New(client, derived.Config[string, *template.Template]{
		Name: "templates",
		Compute: func(ctx context.Context, name string) (*template.Template, error) {
			return template.New(name).Parse(must(texts.Get(ctx, name)))
		},
	}))
	for _, greeting := range []string{"Hello, ", "Goodbye, "} {
		text.set(greeting+"{{.}}", nil)
		check(texts.Invalidate(ctx, "greeting"))
		var page strings.Builder
		check(must(templates.Get(ctx, "greeting")).Execute(&page, "Ada"))
		if page.String() != greeting+"Ada" {
			t.Errorf("the page is %q, want %q", page.String(), greeting+"Ada")
		}
	}
}
