package heapsize

import (
	"reflect"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

type (
	lockAndName struct {
		Name string
		Mu   sync.Mutex
	}
	embedsLock  struct{ lockAndName }
	lockPointer struct {
		Name string
		Mu   *sync.RWMutex
	}
	onlyLock  struct{ Mu sync.Mutex }
	reentrant struct {
		sync.Mutex
		Owner atomic.Int64
	}
	readLocker interface {
		sync.Locker
		RLock()
	}
	channelLock chan struct{}

	lockedMap struct {
		sync.RWMutex
		Texts map[string]string
	}
	noCopy struct{}
	// messageState is what each protobuf message has.
	messageState struct {
		_    [0]sync.Mutex
		Info *lockAndName
	}
	counted  struct{ Hits atomic.Int64 }
	selfLink struct{ *selfLink }
)

func (c channelLock) Lock()   { c <- struct{}{} }
func (c channelLock) Unlock() { <-c }
func (*noCopy) Lock()         {}
func (*noCopy) Unlock()       {}

// A probe counts as one byte if a walk reaches it.
type probe struct{}

func (probe) HeapBytes() int64 { return 1 }

type beside[F any] struct {
	Field F
	Data  probe
}

func wantWalked[V any](t *testing.T, want bool) {
	t.Helper()
	var value V
	if walked := sizeOf(&value) > 0; walked != want {
		t.Errorf("the data of %T is walked: %v, want %v", value, walked, want)
	}
}

func TestDataBehindALockIsNotWalked(t *testing.T) {
	wantWalked[beside[sync.Mutex]](t, false)
	wantWalked[beside[*sync.Mutex]](t, false)
	wantWalked[beside[*sync.RWMutex]](t, false)
	wantWalked[beside[*sync.Once]](t, false)
	wantWalked[beside[*sync.Cond]](t, false)
	wantWalked[beside[sync.Locker]](t, false)
	wantWalked[beside[readLocker]](t, false)
	wantWalked[beside[[]sync.Mutex]](t, false)
	wantWalked[beside[[4]*sync.Mutex]](t, false)
	wantWalked[beside[map[string]*sync.Mutex]](t, false)
	wantWalked[beside[onlyLock]](t, false)
	wantWalked[beside[*reentrant]](t, false)
	wantWalked[beside[channelLock]](t, false)
	wantWalked[struct {
		*sync.RWMutex
		Data probe
	}](t, false)
	wantWalked[struct {
		lockAndName
		Data probe
	}](t, false)
	wantWalked[struct {
		*embedsLock
		Data probe
	}](t, false)
	wantWalked[struct {
		lockPointer
		Data probe
	}](t, false)
}

// MaxBytes would not bound data that is wrongly taken for locked.
func TestDataBesideLockedDataIsWalked(t *testing.T) {
	wantWalked[beside[lockAndName]](t, true)
	wantWalked[beside[*lockPointer]](t, true)
	wantWalked[beside[*lockedMap]](t, true)
	wantWalked[beside[[]*lockedMap]](t, true)
	wantWalked[beside[noCopy]](t, true)
	wantWalked[beside[*noCopy]](t, true)
	wantWalked[beside[messageState]](t, true)
	wantWalked[beside[*atomic.Int64]](t, true)
	wantWalked[beside[*sync.Pool]](t, true)
	wantWalked[beside[any]](t, true)
	wantWalked[struct {
		counted
		selfLink
		Data probe
	}](t, true)
}

type sizedWithLock struct {
	lockAndName
	probe
}

func TestMeasureReportsHiddenContents(t *testing.T) {
	type uncopyable struct {
		_    [0]sync.Mutex
		Text string
	}
	type lockedNumber struct {
		Mu sync.RWMutex
		N  int
	}
	for name, test := range map[string]struct {
		value   any
		partial bool
	}{
		"a mutex":                   {&lockAndName{}, true},
		"a Once":                    {&beside[sync.Once]{}, true},
		"an element":                {make([]lockedMap, 1), true},
		"a map's value":             {map[string]*embedsLock{"k": {}}, true},
		"an optional part":          {beside[*lockedMap]{Field: &lockedMap{}}, true},
		"a sync.Map":                {&struct{ M sync.Map }{}, true},
		"an atomic pointer":         {&struct{ P atomic.Pointer[string] }{}, true},
		"data that forbids copies":  {&uncopyable{}, true},
		"an absent optional part":   {beside[*lockedMap]{}, false},
		"no elements":               {[]lockedMap{}, false},
		"a lock that hides nothing": {&beside[lockedNumber]{}, false},
		"an atomic counter":         {&beside[counted]{}, false},
		"a protobuf message":        {&beside[messageState]{}, false},
		"Sized":                     {&sizedWithLock{}, false},
	} {
		if _, partial := New(reflect.TypeFor[any]()).Measure(erased.Of(&test.value)); partial != test.partial {
			t.Errorf("%s: partial is %v, want %v", name, partial, test.partial)
		}
	}
}
