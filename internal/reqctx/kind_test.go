package reqctx

import (
	"database/sql"
	"io"
	"log/slog"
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
	store struct{ querier }
	ring  struct {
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
		want kind
	}{
		"a logger":                  {slog.Default(), logger},
		"an embedded connection":    {&wrapper{"pgx", new(sql.Conn)}, connection},
		"embedded twice":            {&repository{wrapper{Conn: new(sql.Conn)}}, connection},
		"an embedded transaction":   {&store{new(sql.Tx)}, transaction},
		"an embedded pool":          {&store{new(sql.DB)}, plain},
		"a wrapper without one":     {new(wrapper), plain},
		"a cycle of embedded types": {cycle, plain},
	} {
		if got := kindOf(test.data); got != test.want {
			t.Errorf("%s has the kind %d, want %d", name, got, test.want)
		}
	}
}
