package readthrough

import (
	"reflect"
	"runtime"
	"testing"
	"weak"

	"go.opentelemetry.io/otel/trace"
)

func TestEndedFlightKeepsNoEarlierFlightAlive(t *testing.T) {
	t.Parallel()
	noteHedge := func(f *flight, earlier *claim) { f.status.noteHedge(earlier) }
	for name, test := range map[string]struct {
		link     func(f *flight, earlier *claim)
		afterEnd bool
	}{
		"an awaited load":  {link: func(f *flight, earlier *claim) { f.awaited.Store(earlier) }},
		"a lease's holder": {link: func(f *flight, earlier *claim) { f.leaseHolder.Store(earlier) }},
		"the wait graph":   {link: func(f *flight, earlier *claim) { f.BlockOn(&earlier.Claim) }},
		"the progress": {link: func(f *flight, earlier *claim) {
			f.status.set(progress{state: awaitingLoad, owner: earlier.Result.status})
		}},
		"a hedged load":      {link: noteHedge},
		"a late hedged load": {link: noteHedge, afterEnd: true},
	} {
		d, f := new(Driver), new(flight)
		env := &driverEnv{Board: new(Board), Fetching: fetchEnv{Spec: new(Spec)}}
		d.prepareFor(env, new(plan), &leaseStrategy, trace.SpanContext{}, loan{})
		if test.afterEnd {
			d.end(f, outcome{})
		}
		earlier := linkToNewFlight(f, test.link)
		if !test.afterEnd {
			if runtime.GC(); earlier.Value() == nil {
				t.Fatalf("%s: the test has made no link", name)
			}
			d.end(f, outcome{})
		}
		if runtime.GC(); earlier.Value() != nil {
			t.Errorf("%s: the earlier flight is still alive", name)
		}
		if waitsFor := f.status.effective().owner; waitsFor != nil {
			t.Errorf("%s: readers still see a wait", name)
		}
	}
}

func linkToNewFlight(f *flight, link func(*flight, *claim)) weak.Pointer[flight] {
	earlier := new(flight)
	link(f, &claim{Result: sharedResult{status: &earlier.status, call: &earlier.Flight}})
	return weak.Make(earlier)
}

// A read holds its caller's context, and every flight that it has joined: see readID.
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
	visit("flight", reflect.TypeFor[flight]())
	if !seen[reflect.TypeFor[sharedResult]()] {
		t.Error("the search has not followed the pointers to claims")
	}
}
