package adoption_test

import (
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestAllKeysAsPrefixIsLogged(t *testing.T) {
	for name, open := range map[string]func(*testing.T, *nearcache.Client, string){
		"cache": func(t *testing.T, client *nearcache.Client, prefix string) {
			NewCache(t, client, nearcache.Config[string]{Prefix: prefix})
		},
		"Tagged": func(t *testing.T, client *nearcache.Client, prefix string) {
			_, err := nearcache.NewTagged(client, nearcache.Config[string]{Name: prefix, Prefix: prefix, TTL: nearcache.DefaultTTL}, func(string) []string { return nil })
			Check(t, err)
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			for prefix, want := range map[string]int{nearcache.AllKeys: 1, nearcache.AllKeys + "price/": 1, "price/": 0} {
				var logs Logs
				options := OptionsFor(StartMemory(t))
				options.Prefixes, options.Logger = []string{nearcache.AllKeys}, logs.Logger()
				open(t, Open(t, options), prefix)
				if got := strings.Count(logs.String(), "AllKeys is taken literally"); got != want {
					t.Errorf("%d warnings for the prefix %q, want %d", got, prefix, want)
				}
			}
		})
	}
}
