package read_test

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestInspectHandlerFindsASecondKey(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const (
			index = Prefix + "address:"
			token = "0123456789abcdef0123456789abcdef" // looks like a digest
		)
		server := StartMemory(t)
		server.Observe(func(command []string) {
			if strings.Contains(strings.Join(command, " "), index+"eve") {
				t.Errorf("Redis got the second key in %q", command)
			}
		})
		n := openPlainIndexed(t, server)
		n.db.set("2", token)
		n.want(t.Context(), "ada", "1 ada")
		n.want(t.Context(), token, "2 "+token)

		wantInRedis := func(query url.Values, holds string) (key string) {
			t.Helper()
			var answer struct {
				Key    string
				Remote struct{ Holds string }
			}
			body := AskHandler(t, nearcache.InspectHandler(n.client), query.Encode()).Body
			Check(t, json.Unmarshal(body.Bytes(), &answer))
			if answer.Remote.Holds != holds {
				t.Errorf("%v: Redis does not hold %s: %s", query, holds, body)
			}
			return answer.Key
		}
		for _, secondKey := range []string{"ada", token} {
			digestKey := wantInRedis(url.Values{"key": {index + secondKey}}, "value")
			wantInRedis(url.Values{"key": {digestKey}}, "value")
			wantInRedis(url.Values{"cache": {index}, "key": {secondKey}}, "value")
		}
		wantInRedis(url.Values{"key": {index + "eve"}}, "nothing")
		wantInRedis(url.Values{"key": {Prefix + "account:1"}}, "value")
	})
}
