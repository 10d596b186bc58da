package readpolicy_test

import (
	"reflect"
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
)

// A View inherits every new method of localcache.View, so each must be listed here or hidden.
func TestViewHasNoMethodThatStores(t *testing.T) {
	storeNothing := []string{
		"All", "Carry", "Close", "Discard", "FilledAt", "Former", "Get", "GetKept", "Invalidate", "Key",
		"LastInvalidation", "Lookups", "Name", "Peek", "PeekValue", "Reread", "Token",
	}
	view := reflect.TypeFor[*readpolicy.View[int]]()
	for method := range view.Methods() {
		if !slices.Contains(storeNothing, method.Name) {
			t.Errorf("View has the method %s: hide it if it stores an entry, and otherwise list it here", method.Name)
		}
	}
	for field := range view.Elem().Fields() {
		if field.IsExported() && field.Type.Size() > 0 {
			t.Errorf("the field %s gives other packages a %v", field.Name, field.Type)
		}
	}
}
