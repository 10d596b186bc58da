package tags_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const dueTTL = 24 * time.Hour

func generationOf(tenant int) string { return Prefix + "tag:tenant:" + strconv.Itoa(tenant) }

// storeDueTags stores one item for each tenant, and shortens the TTLs of their generations so that a read renews them.
func storeDueTags(t *testing.T, server Redis, tenants int) (keys []string) {
	writer := Open(t, OptionsFor(server))
	for tenant := range tenants {
		keys = append(keys, strconv.Itoa(tenant)+"/plan")
	}
	_, err := NewTagged(t, writer, nearcache.Config[string]{Load: Always("v")}).GetMany(t.Context(), keys)
	Check(t, err)
	CloseNode(t, writer)
	admin := server.Client(t)
	for tenant := range tenants {
		shorten := admin.B().Pexpire().Key(generationOf(tenant)).Milliseconds(dueTTL.Milliseconds()).Build()
		Check(t, admin.Do(t.Context(), shorten).Error())
	}
	return keys
}

func TestTagsAreRenewedInBatches(t *testing.T) {
	const tenants, latency, maxRoundTrips = 600, 10 * time.Millisecond, 20
	for name, tracking := range map[string]nearcache.TrackingPolicy{
		"BCAST": nearcache.RequireTracking, "per key": nearcache.RequireKeyTracking,
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			keys := storeDueTags(t, server, tenants)
			options := OptionsFor(server)
			options.Tracking = tracking
			tagged := NewTagged(t, Open(t, options), nearcache.Config[string]{Load: Always("v")})
			server.SetLatency(latency)
			for range 2 { // a miss or a hit starts the renewal
				_, err := tagged.GetMany(t.Context(), keys)
				Check(t, err)
			}
			time.Sleep(maxRoundTrips * 2 * latency)
			for tenant := range tenants {
				left, err := server.Server.Do("PTTL", generationOf(tenant))
				if Check(t, err); left.(int64) <= dueTTL.Milliseconds() {
					t.Fatalf("the generation of tenant %d is not renewed after %d round trips", tenant, maxRoundTrips)
				}
			}
		})
	}
}

func TestDeniedTouchStopsNoLoad(t *testing.T) {
	t.Parallel()
	const rounds = 20
	server := redistest.Start(t, redistest.Config{})
	keys := storeDueTags(t, server, rounds)
	needed, _ := Rights(t)
	rights := slices.DeleteFunc(needed, func(right string) bool { return right == "+getrange" })
	var logs Logs
	options := AsLeast(t, server, rights, "~*")
	options.Prefixes, options.Logger, options.RemoteTimeout = append(options.Prefixes, "user:"), logs.Logger(), Slow
	client := Open(t, options)
	tagged := NewTagged(t, client, nearcache.Config[string]{Load: Always("v")})
	users, err := nearcache.New(client, nearcache.Config[string]{Name: "users", Prefix: "user:", Load: Always("v")})
	Check(t, err)

	for _, key := range keys {
		WantTagged(t, tagged, key, "v") // it starts a renewal
		Mentions(t, tagged.Touch(t.Context(), key), "+getrange")
		Want(t, users, key, "v")
		if refusals := client.Health().Refusals; len(refusals) > 0 {
			t.Fatalf("Redis stores loads, but the refusals are %v", refusals)
		}
		Eventually(t, "the load is stored", func() bool {
			value, _ := Stored(t, server, "user:"+key)
			return value == `"v"`
		})
	}
	Eventually(t, "a warning", func() bool { return strings.Contains(logs.String(), "tags cannot be renewed") })
}
