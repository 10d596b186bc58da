package localcache

// Derive returns a distinct key of the same view for each n, for callers with several namespaces in one view. n must
// not be 0.
func (k Key) Derive(n uint64) Key {
	// Multiplying by an odd number is a bijection, so different values of n give different results in both halves.
	return Key{hi: k.hi ^ n*0x9e3779b97f4a7c15, lo: k.lo ^ n*0xd1342543de82ef95}
}
