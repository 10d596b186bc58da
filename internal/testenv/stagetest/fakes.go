package stagetest

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"sync"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/internal/values/valuecodec"
)

// A Loader is a miss.KeyLoader of strings.
type Loader func(ctx context.Context, key string) (string, error)

// Load calls the function.
func (l Loader) Load(ctx context.Context, key string) (erased.Value, error) {
	value, err := l(ctx, key)
	return erased.Of(&value), err
}

// Undecodable is a value in Redis that the codec refuses.
const Undecodable = "undecodable"

func newCodec(logger *slog.Logger) *valuecodec.Codec {
	return &valuecodec.Codec{
		Type: reflect.TypeFor[string](), Logger: logger,
		Marshal: func(value erased.Value) ([]byte, error) { return []byte(erased.As[string](value)), nil },
		Unmarshal: func(data []byte) (erased.Value, error) {
			if string(data) == Undecodable {
				return erased.Value{}, errors.New("bad syntax")
			}
			return erased.Of(new(string(data))), nil
		},
	}
}

// plainErrors are the miss.Errors of a program whose Config.NotFound is ErrNotFound.
type plainErrors struct{}

func (plainErrors) OfLoad(err error) error         { return err }
func (plainErrors) ForReader(err error) error      { return err }
func (plainErrors) IsOfOneRow(err error) bool      { return errors.Is(err, errs.ErrNotFound) }
func (plainErrors) IsUndeclaredAbsence(error) bool { return false }
func (plainErrors) Describe(error) []slog.Attr     { return nil }

func (plainErrors) FailsWholeCall(err error, _ []string) bool { return errs.Failure(err) != nil }

func (plainErrors) OfLoadMany(_ string, err error, _ []string) (map[string]error, error) {
	return nil, err
}

type noEvents struct{}

func (noEvents) Hit(string, bool)     {}
func (noEvents) Miss(string)          {}
func (noEvents) Loaded(string, error) {}

type noRefresher struct{ miss.Refresher }

func (noRefresher) MarkPending(miss.DueItem) bool { return false }

// goroutines is the flight.Lifetime of a cache that is never closed.
type goroutines struct{ sync.WaitGroup }

func (*goroutines) Err() error { return nil }

func (g *goroutines) Go(ctx context.Context, do func(context.Context)) bool {
	g.GoOn(ctx, do)
	return true
}

func (g *goroutines) GoOn(ctx context.Context, do func(context.Context)) {
	g.WaitGroup.Go(func() { do(context.WithoutCancel(ctx)) })
}
