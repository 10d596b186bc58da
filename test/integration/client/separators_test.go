package client_test

import (
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestAKeyOutsideThePrefixesNeedsASeparator(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, _, _ := openUnlisted(t, nil)
		want := func(accepted, refused []string) {
			t.Helper()
			Check(t, client.Invalidate(t.Context(), accepted...))
			Check(t, client.Forget(t.Context(), accepted...))
			for _, key := range refused {
				wantInvalidKey(t, client.Invalidate(t.Context(), key), "has no prefix")
				wantInvalidKey(t, client.Forget(t.Context(), key), "has no prefix")
			}
		}
		want([]string{"page/1", "/page/1", "user.42", "user|42", "user#42", "user/ada@example.com", "7:42"},
			[]string{"42", "1.5", "10.0.0.1", "7/42", "/about", "ada@example.com", "ada.lovelace@example.com"})
		cacheAt(t, client, "user/")
		want([]string{"page/1", "page:1"}, []string{"42", "example.com"})
	})
}

func TestAJobInvalidatesATaggedItemUnderAnySeparator(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		job, server, _ := openUnlisted(t, nil)
		source := NewSource(map[string]string{"7/a": "old"})
		config := nearcache.Config[string]{Name: "pages", Prefix: "page.", Load: source.Load}
		pages, err := nearcache.NewTagged(Open(t, unlisted(server)), config, Tenants)
		Check(t, err)
		WantTagged(t, pages, "7/a", "old")
		source.Set("7/a", "new")
		Mentions(t, job.Forget(t.Context(), "page.7/a"), "has not opened")
		Check(t, job.Invalidate(t.Context(), "page.7/a"))
		WantTagged(t, pages, "7/a", "new", nearcache.Fresh())
	})
}
