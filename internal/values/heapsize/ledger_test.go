package heapsize

import (
	"fmt"
	"reflect"
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/values/erased"
)

func TestLedgerChargesASharedPartOnceWhileItIsUsed(t *testing.T) {
	const size = 64 << 10
	var reserved atomic.Int64
	ledger := NewLedger(size, func(bytes int64) { reserved.Add(bytes) })
	awaitReserved := func(want int64) {
		t.Helper()
		testutil.Eventually(t, fmt.Sprint(want, " bytes are reserved"), func() bool {
			runtime.GC()
			return reserved.Load() == want
		})
	}
	menu, other := make([]byte, size), make([]byte, size)
	first, second := new(*int), new(*int)
	pays := func(value []byte, owner **int) bool {
		return OfShared(New(reflect.TypeOf(value)), erased.Of(&value), ledger, owner) >= size
	}
	if !pays(menu, first) || pays(menu, second) {
		t.Error("want only the first value to pay")
	}
	if !pays(other, first) || !pays(other, second) {
		t.Error("the ledger lends beyond its limit")
	}
	awaitReserved(0)
	runtime.KeepAlive(first)
	awaitReserved(size)
	runtime.KeepAlive(second)
	awaitReserved(0)
	if len(ledger.offer([]partID{{reflect.TypeOf(menu), reflect.ValueOf(menu).Pointer(), size}})) != 1 {
		t.Error("the part is still in the ledger")
	}
}
