package flight

import (
	"reflect"
	"runtime"
	"testing"
	"weak"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/fetch"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
)

func TestEndedFlightKeepsNoEarlierFlightAlive(t *testing.T) {
	t.Parallel()
	noteHedge := func(f *Flight, earlier *miss.Claim) { f.Status.NoteHedge(earlier) }
	for name, test := range map[string]struct {
		link     func(f *Flight, earlier *miss.Claim)
		afterEnd bool
	}{
		"an awaited load":  {link: func(f *Flight, earlier *miss.Claim) { f.awaited.Store(earlier) }},
		"a lease's holder": {link: func(f *Flight, earlier *miss.Claim) { f.leaseHolder.Store(earlier) }},
		"the wait graph":   {link: func(f *Flight, earlier *miss.Claim) { f.BlockOn(&earlier.Claim) }},
		"the progress": {link: func(f *Flight, earlier *miss.Claim) {
			f.Status.Set(miss.Progress{State: miss.AwaitingLoad, Owner: earlier.Result.Status})
		}},
		"a hedged load":      {link: noteHedge},
		"a late hedged load": {link: noteHedge, afterEnd: true},
	} {
		d, f := new(Driver), new(Flight)
		env := &Env{Board: new(miss.Board), Fetching: fetch.Env{Spec: new(miss.Spec)}}
		d.Init(env, new(miss.Plan), &store.LeaseStrategy, trace.SpanContext{}, miss.Loan{})
		if test.afterEnd {
			d.end(f, miss.Outcome{})
		}
		earlier := linkToNewFlight(f, test.link)
		if !test.afterEnd {
			if runtime.GC(); earlier.Value() == nil {
				t.Fatalf("%s: the test has made no link", name)
			}
			d.end(f, miss.Outcome{})
		}
		if runtime.GC(); earlier.Value() != nil {
			t.Errorf("%s: the earlier flight is still alive", name)
		}
		if waitsFor := f.Status.Effective().Owner; waitsFor != nil {
			t.Errorf("%s: readers still see a wait", name)
		}
	}
}

func linkToNewFlight(f *Flight, link func(*Flight, *miss.Claim)) weak.Pointer[Flight] {
	earlier := new(Flight)
	link(f, &miss.Claim{Result: miss.SharedResult{Status: &earlier.Status, Call: &earlier.Flight}})
	return weak.Make(earlier)
}

// A read holds its caller's context, and every flight that it has joined: see miss.ReadID.
func TestFlightPointsToNoRead(t *testing.T) {
	t.Parallel()
	seen := map[reflect.Type]bool{}
	var visit func(path string, typ reflect.Type)
	visit = func(path string, typ reflect.Type) {
		if seen[typ] {
			return
		}
		seen[typ] = true
		switch typ.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map, reflect.Chan:
			visit(path, typ.Elem())
		case reflect.Struct:
			if typ == reflect.TypeFor[Driver]() {
				t.Errorf("%s keeps a read alive: use its readID", path)
			}
			for field := range typ.Fields() {
				visit(path+"."+field.Name, field.Type)
			}
		}
	}
	visit("flight", reflect.TypeFor[Flight]())
	if !seen[reflect.TypeFor[miss.SharedResult]()] {
		t.Error("the search has not followed the pointers to claims")
	}
}
