package services

import (
	"context"
	"strings"

	"go.opentelemetry.io/otel/baggage"
)

// withBaggage is the middleware that puts the tenant into OpenTelemetry's baggage.
func withBaggage(next handler) handler {
	return func(s *service, ctx context.Context, r request) (answers, error) {
		// A propagator also copies the header, which Fiber reuses.
		member, err := baggage.NewMemberRaw("tenant", strings.Clone(r.tenant))
		if err != nil {
			return nil, err
		}
		bag, err := baggage.New(member)
		if err != nil {
			return nil, err
		}
		return next(s, baggage.ContextWithBaggage(ctx, bag), r)
	}
}

// tenantInBaggage replaces tenantOf if the tenant travels in baggage.
func tenantInBaggage(ctx context.Context) string {
	return baggage.FromContext(ctx).Member("tenant").Value()
}
