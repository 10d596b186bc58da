package dropin_test

import (
	"testing"
	"time"

	"github.com/redis/rueidis"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestRueidisManyMissesTakeOneRoundTrip(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const latency = time.Millisecond // in each direction
		server := StartMemory(t)
		options := OptionsFor(server)
		OneConnection(&options)
		_, client := Wrapped(t, options)
		Check(t, client.Do(t.Context(), client.B().Ping().Build()).Error())
		server.SetLatency(latency)
		var reads []rueidis.CacheableTTL
		for _, key := range Numbered(Prefix, 300) {
			reads = append(reads, rueidis.CT(client.B().Get().Key(key).Cache(), time.Hour))
		}
		began := time.Now()
		for _, result := range client.DoMultiCache(t.Context(), reads...) {
			Check(t, result.NonRedisError())
		}
		if took := time.Since(began); took > 2*latency {
			t.Errorf("the call took %v", took)
		}
	})
}
