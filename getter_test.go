package nearcache_test

import (
	"context"
	"errors"
	"testing"

	"github.com/go-nearcache/nearcache"
)

func TestLoadFromGetter(t *testing.T) {
	failure := errors.New("failure")
	for name, test := range map[string]struct {
		get  func(context.Context, string, byteSink) error
		want string
		err  error
	}{
		"a value": {func(_ context.Context, key string, d byteSink) error { return d.SetString(key) }, "k", nil},
		"nothing": {func(context.Context, string, byteSink) error { return nil }, "", nil},
		"failure": {func(_ context.Context, _ string, d byteSink) error { return errors.Join(d.SetString("half"), failure) }, "", failure},
	} {
		value, err := nearcache.LoadFromGetter(test.get, newSliceSink)(t.Context(), "k")
		if string(value) != test.want || !errors.Is(err, test.err) || (err == nil) == (value == nil) {
			t.Errorf("%s: %q, %v", name, value, err)
		}
	}
}
