package formats_test

import (
	"testing"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// An opener checks that the library understands a sample.
type opener func(*testing.T, sample)

// openers has the test of each sample, by name. A test runs once for each format that has a sample of that name.
var openers = map[string]opener{
	"json":                virtual(opensJSON),
	"json-string":         virtual(opensJSONString),
	"string":              virtual(opensString),
	"bytes":               virtual(opensBytes),
	"not-found":           virtual(opensNotFound),
	"typed-keys":          virtual(opensTypedKeys),
	"bool-and-array-key":  virtual(opensBoolAndArrayKey),
	"embedding-key":       virtual(opensEmbeddingKey),
	"embedding-key-text":  virtual(clearsEmbeddingKeyText),
	"versions":            virtual(opensVersions),
	"version-beside-none": virtual(opensVersionBesideNone),
	"version-of":          virtual(opensVersionOf),
	"beside-foreign-json": virtual(opensBesideForeignJSON),
	"beside-other-fields": virtual(opensBesideOtherFields),

	"tags":            virtual(opensTags),
	"registered-tags": both(virtual(opensTags), virtual(deletesUnderRegisteredTags)),

	"hints":          virtual(findsHintsAgain),
	"digested-hints": virtual(opensDigestedHints),

	"lease":              virtual(outlastsSilentHolder),
	"traced-lease":       both(virtual(outlastsSilentHolder), hasTrace),
	"write-lease":        virtual(outlastsSilentHolder),
	"write-marker":       both(virtual(waitsForWriter), isWriteMarker),
	"named-lease":        virtual(outlastsSilentHolder),
	"traced-named-lease": both(virtual(outlastsSilentHolder), hasTrace),
	"alive":              virtual(waitsWhileHolderIsAlive),
	"refresh-lock":       virtual(obeysRefreshLock),
	"update-lock":        virtual(obeysUpdateLock),

	"lag":            both(virtual(storesNoLaggingLoad), virtual(updatesNoLaggingRow)),
	"lag-in-cluster": obeysLagTombstoneInSlot,
	"lag-all":        virtual(sendsEveryLoadToThePrimary),
	"gone":           virtual(servesNoDeletedValue(braceKeys...)),
	"gone-all":       virtual(servesNoDeletedValue("a", "b")),
	"forget":         virtual(servesNoDeletedValue("a")),
	"ttl-log":        virtual(obeysTTLLog),

	"pubsub":          both(deliversMessages(pubSub(0)), virtual(understandsHeartbeats)),
	"pubsub-database": both(deliversMessages(pubSub(3)), ignoresOtherDatabase),
	"stream":          both(deliversMessages(streams), readsControlStream),

	"bus-delete":               both(virtual(evictsKeys), virtual(besideRedis(keptInRedis, "another program"))),
	"bus-delete-without-redis": both(virtual(evictsKeys), virtual(besideRedis(deletedInRedis, "without Redis writes"))),
	"bus-delete-with-redis":    both(virtual(evictsKeys), virtual(besideRedis(keptInRedis, ""))),
	"bus-flush":                virtual(evictsEverything),
	"bus-tag":                  virtual(evictsTag),
	"bus-bypass":               virtual(adoptsBypass),
}

func TestEverySampleOpens(t *testing.T) {
	t.Parallel()
	used := make(map[string]bool)
	for _, s := range readSamples(t) {
		used[s.name] = true
		t.Run(s.format+"/"+s.name, func(t *testing.T) {
			open, ok := openers[s.name]
			if !ok {
				t.Fatal("no test opens this sample: add one to openers")
			}
			open(t, s)
		})
	}
	for name := range openers {
		if !used[name] {
			t.Errorf("no format has the sample %q", name)
		}
	}
}

// virtual runs an opener in virtual time.
func virtual(open opener) opener {
	return func(t *testing.T, s sample) { Virtual(t, func(t *testing.T) { open(t, s) }) }
}

// both runs two openers as subtests.
func both(first, second opener) opener {
	return func(t *testing.T, s sample) {
		t.Parallel()
		t.Run("1", func(t *testing.T) { first(t, s) })
		t.Run("2", func(t *testing.T) { second(t, s) })
	}
}
