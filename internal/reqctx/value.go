package reqctx

import (
	"context"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/lists"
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

// A value is the result of a lookup.
type value struct {
	data any
	kind kind
}

// lasting returns the data if they stay valid after the request, and otherwise nil.
func (v value) lasting() any {
	if v.kind > plain {
		return nil
	}
	return v.data
}

// agrees reports whether two lasting values make a loader return the same.
func (v value) agrees(other value) bool {
	if v.kind == incidental && other.kind == incidental {
		return true
	}
	return isComparable(v.data) && v.data == other.data
}

func isComparable(data any) bool { return data != nil && reflect.ValueOf(data).Comparable() }

// copyOf classifies a context value, and clones its strings.
func copyOf(data any) value {
	v := value{data, kindOf(data)}
	if v.kind != plain {
		return v
	}
	switch original := reflect.ValueOf(data); original.Kind() {
	case reflect.String, reflect.Struct, reflect.Array, reflect.Slice:
		clone := reflect.New(original.Type()).Elem()
		clone.Set(original)
		cloneStrings(clone)
		v.data = clone.Interface()
	default:
	}
	return v
}

// Clone returns an equal value with strings of its own. It follows no pointer.
func Clone[T comparable](v T) T {
	cloneStrings(reflect.ValueOf(&v).Elem())
	return v
}

// cloneStrings replaces the strings in an addressable value, also in unexported fields and in slices of strings.
func cloneStrings(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		*(*string)(v.Addr().UnsafePointer()) = strings.Clone(v.String())
	case reflect.Struct:
		for _, field := range v.Fields() {
			cloneStrings(field)
		}
	case reflect.Array:
		for i := range v.Len() {
			cloneStrings(v.Index(i))
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.String && v.Len() > 0 {
			list := (*[]string)(v.Addr().UnsafePointer())
			*list = lists.Map(*list, strings.Clone)
		}
	default:
	}
}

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
