package relay

import "context"

// A Template names the Redis keys of a watched table's rows.
type Template struct {
	Table    string
	Text     string   // such as "user:{id}:card"
	Literals []string // the text before, between and after the columns; there is at least one
}

// A TemplateStore is a Store that can list the templates of its watched tables.
type TemplateStore interface {
	// Templates may run concurrently with the other methods. known is false if the schema cannot list its templates.
	Templates(ctx context.Context) (templates []Template, known bool, err error)
}

// A Cache is an open cache of a client. A drop-in client is one Cache for each of the client's prefixes.
type Cache struct {
	Name, Prefix string
	Serial       uint64 // distinguishes a reopened cache from its predecessor
}

// A CacheLister is a Client that can list its open caches.
type CacheLister interface {
	Caches() []Cache
}
