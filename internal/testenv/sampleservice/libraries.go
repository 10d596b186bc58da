package sampleservice

// A Library is the Go code with which a service uses one kind of cache. In each snippet, $T stands for a value type.
type Library struct {
	ID   string // one lowercase word
	Name string

	// The package caches has ctx, TTL, the field c.$T, and the loader Load$T.
	Imports []string
	Connect string // an optional call that returns client and an error
	Type    string // the type of c.$T
	Make    string // statements that set c.$T, and may set err
	Helpers string // optional declarations

	// The package handler has key and c.$T.
	HandlerImports []string
	Get            string // a call that may use ctx, and returns a value and an error
	Delete         string // an optional statement that may use the request r, and may set err
}

const (
	root    = "github.com/go-nearcache/nearcache"
	rueidis = "github.com/redis/rueidis"
	redis   = `rueidis.ClientOption{InitAddress: []string{"localhost:6379"}}`
	connect = `nearcache.Open(ctx, nearcache.Options{Redis: ` + redis + `, Prefixes: []string{"app:"}})`
	config  = `nearcache.Config[$T]{Name: "$T", Prefix: "app:$T:", TTL: TTL, Load: Load$T}`
)

// The generic types of nearcache.
var (
	Cache = Library{
		ID:      "cache",
		Name:    "nearcache.Cache",
		Imports: []string{rueidis, root},
		Connect: connect,
		Type:    "*nearcache.Cache[$T]",
		Make:    "c.$T, err = nearcache.New(client, " + config + ")",
		Get:     "c.$T.Get(ctx, key)",
		Delete:  "err = c.$T.Delete(r.Context(), key)",
	}
	Tagged = Library{
		ID:      "tagged",
		Name:    "nearcache.Tagged",
		Imports: []string{rueidis, root},
		Connect: connect,
		Type:    "*nearcache.Tagged[$T]",
		Make:    "c.$T, err = nearcache.NewTagged(client, " + config + ", tagsOf$T)",
		Helpers: "func tagsOf$T(key string) []string { return []string{key[:1]} }",
		Get:     "c.$T.Get(ctx, key)",
		Delete:  "err = c.$T.Delete(r.Context(), key)",
	}
	CacheOf = Library{
		ID:      "cacheof",
		Name:    "nearcache.CacheOf",
		Imports: []string{rueidis, root},
		Connect: connect,
		Type:    "*nearcache.CacheOf[$TKey, $T]",
		Make: `c.$T, err = nearcache.New(client,
		nearcache.ConfigOf[$TKey, $T]{Name: "$T", Prefix: "app:$T:", TTL: TTL, Load: load$TByKey})`,
		Helpers: `type $TKey struct{ Host, $T string }

func load$TByKey(ctx context.Context, key $TKey) ($T, error) { return Load$T(ctx, key.$T) }`,
		Get:    `c.$T.Get(ctx, caches.$TKey{Host: r.Host, $T: key})`,
		Delete: `err = c.$T.Delete(r.Context(), caches.$TKey{Host: r.Host, $T: key})`,
	}
	Derived = Library{
		ID:      "derived",
		Name:    "derived.Cache",
		Imports: []string{rueidis, root, root + "/derived"},
		Connect: connect,
		Type:    "*derived.Cache[string, $T]",
		Make:    `c.$T, err = derived.New(client, derived.Config[string, $T]{Name: "$T", TTL: TTL, Compute: Load$T})`,
		Get:     "c.$T.Get(ctx, key)",
	}
	Mirror = Library{
		ID:      "mirror",
		Name:    "mirror.Mirror",
		Imports: []string{rueidis, root, root + "/mirror"},
		Connect: connect,
		Type:    "*mirror.Mirror[$T]",
		Make:    `c.$T, err = mirror.New(ctx, client, mirror.Config[$T]{Name: "$T", Prefix: "app:$T:"})`,
		Get:     "c.$T.Get(ctx, key)",
	}
)
