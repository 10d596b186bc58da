package telemetry

import (
	"context"
	"time"
)

// VerificationAge records for how long L1 of a cache had held what was found to be wrong.
func (t *Telemetry) VerificationAge(ctx context.Context, cache string, age time.Duration) {
	if h := t.instruments.verificationAge; h.Enabled(ctx) {
		h.Record(ctx, age.Seconds(), t.ages.get(cache, t.cacheSeries).success.record...)
	}
}
