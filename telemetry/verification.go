package telemetry

import (
	"context"
	"time"
)

// VerificationAge records the age of an L1 entry that Options.Verify found to differ from Redis.
func (t *Telemetry) VerificationAge(ctx context.Context, cache string, age time.Duration) {
	if h := t.instruments.verificationAge; h.Enabled(ctx) {
		h.Record(ctx, age.Seconds(), t.ages.get(cache, t.cacheSeries).success.record...)
	}
}
