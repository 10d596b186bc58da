package valuecodec

import (
	"context"
	"log/slog"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/ratelimit"
)

const (
	alwaysCompared = 16   // values of a cache; after that one per second
	maxFields      = 64   // reported per cache
	maxCompared    = 4096 // parts of one value
)

// fidelity samples values to find fields that do not survive the codec. Each such field is logged once.
type fidelity struct {
	compared atomic.Int32
	pace     ratelimit.Limit

	mu       sync.Mutex
	reported map[string]bool
}

func (f *fidelity) due() bool {
	return f.compared.Load() < alwaysCompared && f.compared.Add(1) <= alwaysCompared || f.pace.Allow(time.Second)
}

func (f *fidelity) isNew(field string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.reported[field] || len(f.reported) >= maxFields {
		return false
	}
	lists.Put(&f.reported, field, true)
	return true
}

// compare logs the fields of a value that differ after a round trip through the codec.
func (c *Codec[V]) compare(given, returned V) {
	a, b := reflect.ValueOf(&given).Elem(), reflect.ValueOf(&returned).Elem()
	forms := comparison{left: maxCompared, lost: func(field, why string) {
		if c.fidelity.isNew(field) {
			c.Logger.LogAttrs(context.Background(), slog.LevelWarn, "nearcache: the codec does not preserve part of a value; all readers get the decoded value",
				slog.String("cache", c.Keys.Cache), slog.String("field", field), slog.String("why", why))
		}
	}}
	forms.compare(a.Type().String(), a, b)
}
