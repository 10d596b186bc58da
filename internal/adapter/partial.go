package adapter

import "context"

// A Partial is never returned. Earlier versions of the module goredis name it.
type Partial struct{ _ struct{} }

// LookupPartial reports false: an MGET that L1 cannot answer goes to Redis as a whole.
func (Cache) LookupPartial(context.Context, []string, *Query) (_ Partial, ok bool) {
	return Partial{}, false
}

// Missing returns nil.
func (Partial) Missing() []string { return nil }

// Complete returns nil.
func (Partial) Complete(context.Context, *Query, []any) []any { return nil }
