package reqctx

import (
	"database/sql"
	"database/sql/driver"
	"io"
	"log/slog"
	"sync"
	"testing"
)

type (
	wrapper struct {
		driver string
		*sql.Conn
	}
	repository struct{ wrapper }
	querier    interface {
		Query(string, ...any) (*sql.Rows, error)
	}
	store   struct{ querier }
	Queries struct{ *sql.Tx }
	ring    struct {
		*ring
		io.Closer
	}
)

func TestKindOf(t *testing.T) {
	t.Parallel()
	cycle := new(ring)
	cycle.ring = cycle
	for name, test := range map[string]struct {
		data any
		want Kind
	}{
		"a logger":                    {slog.Default(), Logger},
		"an embedded connection":      {&wrapper{"pgx", new(sql.Conn)}, Connection},
		"embedded twice":              {&repository{wrapper{Conn: new(sql.Conn)}}, Connection},
		"an embedded transaction":     {&store{new(sql.Tx)}, Transaction},
		"sqlc's name on another type": {&Queries{new(sql.Tx)}, Transaction},
		"an embedded pool":            {&store{new(sql.DB)}, Plain},
		"a wrapper without one":       {new(wrapper), Plain},
		"a cycle of embedded types":   {cycle, Plain},
	} {
		if got := KindOf(test.data); got != test.want {
			t.Errorf("%s has the kind %d, want %d", name, got, test.want)
		}
	}
}

// A wrapper of sqlc's type has the field db only through a pointer, which may be nil.
func TestKindOfEmbeddedQueries(t *testing.T) {
	t.Parallel()
	type generated struct{ db querier }
	type Queries struct{ *generated }
	if got := KindOf(&Queries{&generated{new(sql.Tx)}}); got != Transaction {
		t.Errorf("a wrapper of a transaction has the kind %d, want %d", got, Transaction)
	}
	if got := KindOf(new(Queries)); got != Plain {
		t.Errorf("an empty wrapper has the kind %d, want %d", got, Plain)
	}
}

func TestMayHoldTransaction(t *testing.T) {
	t.Parallel()
	type Queries struct{ db querier }
	type byValue struct{ *sql.Tx }
	type work struct {
		tx      *sql.Tx
		driver  driver.Tx
		wrapped byValue
		queries *Queries
	}
	tx := new(sql.Tx)
	for name, test := range map[string]struct {
		data any
		want bool
	}{
		"a transaction":            {tx, true},
		"a pointer in a field":     {&work{tx: tx}, true},
		"an interface in a field":  {&work{driver: tx}, true},
		"a struct in a field":      {&work{wrapped: byValue{tx}}, true},
		"queries in a transaction": {&work{queries: &Queries{tx}}, true},
		"queries on the pool":      {&work{queries: &Queries{new(sql.DB)}}, false},
		"empty fields":             {new(work), false},
		"a nil pointer":            {(*work)(nil), false},
		"nothing":                  {nil, false},
	} {
		if got := MayHoldTransaction(test.data); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

// The race detector is the judge.
func TestMayHoldTransactionBesideAWriter(t *testing.T) {
	t.Parallel()
	var work struct {
		sync.Mutex
		tx *sql.Tx
	}
	var writer sync.WaitGroup
	writer.Go(func() {
		work.Lock()
		defer work.Unlock()
		work.tx = new(sql.Tx)
	})
	MayHoldTransaction(&work)
	writer.Wait()
	if !MayHoldTransaction(&work) {
		t.Error("the transaction is not seen")
	}
}
