package reqctx

import (
	"context"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"

	"go.opentelemetry.io/otel/trace"
)

// A kind says what a load may do with a context value.
type kind uint8

const (
	incidental  kind = iota // nil, a span, baggage or a logger: it does not decide what a loader returns
	plain                   // it stays valid after its request
	pooled                  // a framework reuses it for another request
	connection              // it ends with its request, and runs one query at a time
	transaction             // a connection whose writes may be rolled back
	unavailable             // the request has ended without a copy of it, or the readers of a batch disagree
)

// endsWithRequest reports whether a load may use such a value only while its caller waits.
func (k kind) endsWithRequest() bool { return k == pooled || k.isConnection() }

func (k kind) isConnection() bool { return k == connection || k == transaction }

func kindOf(data any) kind {
	if data == nil {
		return incidental
	}
	return kindOfValue(reflect.ValueOf(data))
}

// kindOfValue also looks into a struct that is passed by copy, which may wrap a transaction.
func kindOfValue(v reflect.Value) kind {
	if v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	if !v.IsValid() || v.Kind() == reflect.Pointer && v.IsNil() {
		return incidental
	}
	class := classOf(v.Type())
	switch {
	case class.name == gormDB:
		return max(plain, kindOfValue(fieldOf(fieldOf(v, "Statement"), "ConnPool")))
	case strings.HasSuffix(class.name, ".Queries"): // sqlc generates it
		return max(plain, kindOfValue(fieldOf(v, "db")))
	case class.kind == plain && v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			class.kind = max(class.kind, kindOfValue(field))
		}
	}
	return class.kind
}

// fieldOf returns a field of a struct or of a pointer to one, or the zero Value.
func fieldOf(v reflect.Value, name string) reflect.Value {
	v = reflect.Indirect(v)
	if v.Kind() != reflect.Struct {
		return reflect.Value{}
	}
	return v.FieldByName(name)
}

// gormDB is a pool or a transaction, depending on its connection.
const gormDB = "gorm.io/gorm.DB"

// kindsByName has the types that no method identifies. docs/loaders.md lists them.
var kindsByName = map[string]kind{
	"github.com/gin-gonic/gin.Context":       pooled,
	"github.com/go-chi/chi.Context":          pooled,
	"github.com/gofiber/fiber.Ctx":           pooled,
	"github.com/gofiber/fiber.DefaultCtx":    pooled,
	"github.com/labstack/echo.Context":       pooled,
	"github.com/labstack/echo.context":       pooled,
	"github.com/valyala/fasthttp.RequestCtx": pooled,
	"database/sql.Conn":                      connection,
	"github.com/jackc/pgx.Conn":              connection,
	"github.com/jackc/pgx/pgxpool.Conn":      connection,
	"github.com/sirupsen/logrus.Entry":       incidental,
}

var transactionTypes = []reflect.Type{
	reflect.TypeFor[interface{ Rollback() error }](),
	reflect.TypeFor[interface{ Rollback(context.Context) error }](),
	reflect.TypeFor[interface{ AbortTransaction(context.Context) error }](),
}

// A class is what the type of a value tells about it.
type class struct {
	name string // with its import path, and without a major version or a pointer
	kind kind
}

var (
	classes        sync.Map // reflect.Type to class
	majorVersion   = regexp.MustCompile(`/v\d+\b`)
	incidentalName = regexp.MustCompile(`^go\.opentelemetry\.io/|(Logger|\.logger|\.[Ss]pan)$`)
)

func classOf(t reflect.Type) class {
	if known, ok := classes.Load(t); ok {
		return known.(class)
	}
	named := t
	if t.Kind() == reflect.Pointer {
		named = t.Elem()
	}
	c := class{name: majorVersion.ReplaceAllString(named.PkgPath(), "") + "." + named.Name(), kind: plain}
	listed, isListed := kindsByName[c.name]
	switch {
	case isListed:
		c.kind = listed
	case slices.ContainsFunc(transactionTypes, t.Implements):
		c.kind = transaction
	case incidentalName.MatchString(c.name), t.Implements(reflect.TypeFor[trace.Span]()):
		c.kind = incidental
	}
	classes.Store(t, c)
	return c
}
