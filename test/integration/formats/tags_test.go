package formats_test

import (
	"context"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// tenantTags is the tags function with which the samples were written.
func tenantTags(key string) []string {
	tenant, _, _ := strings.Cut(key, "/")
	if strings.HasSuffix(key, "!") {
		return []string{"tenant:" + tenant, "*", "urgent\x00\xff"}
	}
	return []string{"tenant:" + tenant}
}

func newTagged(
	t *testing.T, client *nearcache.Client, tags func(string) []string, load func(context.Context, string) (string, error),
) *nearcache.Tagged[string] {
	t.Helper()
	config := textConfig{Name: "test", Prefix: Prefix, TTL: nearcache.DefaultTTL, Codec: nearcache.String(), Load: load}
	tagged, err := nearcache.NewTagged(client, config, tags)
	Check(t, err)
	return tagged
}

func opensTags(t *testing.T, s sample) {
	_, client := s.start(t)
	tagged := newTagged(t, client, tenantTags, Always("new"))
	want := func(values ...string) {
		t.Helper()
		for i, key := range []string{"7/a", "8/a", "8/b!"} {
			WantTagged(t, tagged, key, values[i])
		}
	}
	want("old 7/a", "old 8/a", "old 8/b!")
	Check(t, tagged.InvalidateTag(t.Context(), "tenant:7"))
	want("new", "old 8/a", "old 8/b!")
	Check(t, tagged.InvalidateTag(t.Context(), "*"))
	want("new", "old 8/a", "new")
	Check(t, tagged.InvalidateAll(t.Context()))
	want("new", "new", "new")
}

// A program with another tags function can find the old items only through their registrations.
func deletesUnderRegisteredTags(t *testing.T, s sample) {
	server, client := s.start(t)
	retagged := newTagged(t, client, func(string) []string { return []string{"other"} }, Always("new"))
	Check(t, retagged.DeleteMany(t.Context(), []string{"7/a", "8/b!"}))

	tagged := newTagged(t, Open(t, OptionsFor(server)), tenantTags, Always("new"))
	WantTagged(t, tagged, "7/a", "new")
	WantTagged(t, tagged, "8/a", "old 8/a")
	WantTagged(t, tagged, "8/b!", "new")
}
