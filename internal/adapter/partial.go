package adapter

import "context"

// A Partial is never used. It exists so that released versions of the module goredis still compile.
type Partial struct{ _ struct{} }

// LookupPartial always reports false, so an MGET that L1 cannot answer completely goes to Redis as a whole. It exists
// for released versions of the module goredis.
func (Cache) LookupPartial(context.Context, []string, *Query) (_ Partial, ok bool) {
	return Partial{}, false
}

// Missing returns nil. It exists for released versions of the module goredis.
func (Partial) Missing() []string { return nil }

// Complete returns nil. It exists for released versions of the module goredis.
func (Partial) Complete(context.Context, *Query, []any) []any { return nil }
