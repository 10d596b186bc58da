package sampleservice

const otter = "github.com/maypok86/otter/v2"

// Other libraries. Only the module bench has them as dependencies.
var (
	Aside = Library{
		ID:      "aside",
		Name:    "rueidisaside",
		Imports: []string{"encoding/json", rueidis, rueidis + "/rueidisaside"},
		Connect: "rueidisaside.NewClient(rueidisaside.ClientOption{ClientOption: " + redis + "})",
		Type:    "rueidisaside.TypedCacheAsideClient[$T]",
		Make:    "c.$T = rueidisaside.NewTypedCacheAsideClient(client, encode$T, decode$T)",
		Helpers: `func encode$T(value *$T) (string, error) {
	data, err := json.Marshal(value)
	return string(data), err
}

func decode$T(data string) (*$T, error) {
	value := new($T)
	return value, json.Unmarshal([]byte(data), value)
}

func LoadPointerTo$T(ctx context.Context, key string) (*$T, error) {
	value, err := Load$T(ctx, key)
	return &value, err
}`,
		Get:    `c.$T.Get(ctx, caches.TTL, "app:$T:"+key, caches.LoadPointerTo$T)`,
		Delete: `err = c.$T.Del(r.Context(), "app:$T:"+key)`,
	}
	Sturdyc = Library{
		ID:             "sturdyc",
		Name:           "sturdyc",
		Imports:        []string{"github.com/viccon/sturdyc"},
		Type:           "*sturdyc.Client[$T]",
		Make:           "c.$T = sturdyc.New[$T](10000, 10, TTL, 10)",
		HandlerImports: []string{"context"},
		Get: `c.$T.GetOrFetch(ctx, key, func(ctx context.Context) (caches.$T, error) {
			return caches.Load$T(ctx, key)
		})`,
		Delete: "c.$T.Delete(key)",
	}
	Otter = Library{
		ID:      "otter",
		Name:    "otter",
		Imports: []string{otter},
		Type:    "*otter.Cache[string, $T]",
		Make: `c.$T, err = otter.New(&otter.Options[string, $T]{
		MaximumSize:      10000,
		ExpiryCalculator: otter.ExpiryWriting[string, $T](TTL),
	})`,
		HandlerImports: []string{otter},
		Get:            "c.$T.Get(ctx, key, otter.LoaderFunc[string, caches.$T](caches.Load$T))",
		Delete:         "c.$T.Invalidate(key)",
	}
)
