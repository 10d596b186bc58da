//go:build full && incidents

package incidents

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/test/observability/promserver"
)

// TestAllIncidents runs every incident beside an hour of normal traffic. It measures how late each alert comes, so it needs an idle machine.
func TestAllIncidents(t *testing.T) {
	rules, err := promserver.ReadRules(*rulesFile)
	if err != nil {
		t.Fatal(err)
	}
	// The subtests mostly wait. t.Parallel would run only as many at once as there are cores.
	var running sync.WaitGroup
	defer running.Wait()
	for _, of := range incidents {
		running.Go(func() {
			t.Run(of.name, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 210*time.Second)
				defer cancel()
				v, err := of.try(ctx, rules, 10, 10*time.Minute)
				if err != nil {
					t.Fatal(err)
				}
				t.Logf("%s after %v; its rule waits %v:\n%s", v.first.Name, v.after.Round(time.Second), v.first.For, v.first.Text)
				if fault := v.fault(); fault != "" {
					t.Errorf("%s\nthe text leads to:\n%s", fault, v.seen)
				}
			})
		})
	}
	t.Run("normal traffic", func(t *testing.T) {
		if alerts, err := normal(t.Context(), rules, 20, time.Hour, nearcache.DefaultRemoteTimeout); err != nil || len(alerts) > 0 {
			t.Errorf("alerts %+v, error %v; want neither", alerts, err)
		}
	})
}
