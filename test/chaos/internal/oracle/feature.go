package oracle

// A Feature is the part of the library that answered a read.
type Feature int

// The features.
const (
	Cache             Feature = iota // a typed cache, a drop-in client, or Redis itself
	Derived                          // an input of a derived value
	DerivedOverMirror                // an input that a derived value read from a mirror
	MirrorGet                        // one key of a mirror
	MirrorAll                        // a key that a mirror's listing has, or leaves out
	MirrorWatch                      // the last state of a key that a mirror delivered to a watcher
)

func (f Feature) String() string {
	return [...]string{"cache", "derived", "derived over a mirror", "mirror Get", "mirror All", "mirror Watch"}[f]
}

// monotonic reports whether the feature's reads of a key are ordered on a node.
func (f Feature) monotonic() bool { return f == Cache || f == MirrorGet || f == MirrorAll }

// expiresLate reports whether an expiry counts as a write, which a read may miss within its bound. A mirror must not
// report a not-found result early.
func (f Feature) expiresLate() bool { return f != Cache && f != Derived }
