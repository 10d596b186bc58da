package usercode

import "context"

type adviceKey struct{}

// Advice marks the context of a log line as advice: a problem that only a change of the program or its configuration
// can fix. The DefaultLogger logs such a line in full and at any level, but only once.
func Advice(ctx context.Context) context.Context { return context.WithValue(ctx, adviceKey{}, true) }

func isAdvice(ctx context.Context) bool { return ctx.Value(adviceKey{}) != nil }
