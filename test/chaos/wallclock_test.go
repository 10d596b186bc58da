package main

import (
	"go/ast"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
)

// No guarantee rests on these uses of the wall clock, by package and file.
var inWallTime = map[string]string{
	"rueidisclient/message.go": "UnixMilli", // rueidis's interfaces report expiry in wall time
	"node/bypass.go":           "UnixNano",  // of two bypass settings from two nodes, the later one holds
	"valuecodec/foreign.go":    "UnmarshalJSON Parse Format",
	"valuecodec/offsets.go":    "Zone Unix UTC AppendFormat",
	"valuecodec/shifts.go":     "Zone FixedZone Date Format",
	"heapsize/zone.go":         "In Zone",  // the offset of a zone in a user's value
	"l2/tombstones.go":         "Unix",     // notes of tagged keys, which outlive their items by an hour for clock skew
	"dial/ask.go":              "Unix",     // a constant in the past
	"localcache/instant.go":    "UnixNano", // picks the base of Instants once
}

func isExempt(file, function string) bool {
	return slices.Contains(strings.Fields(inWallTime[file]), function)
}

func TestExemptionCoversOnlyItsFileAndFunctions(t *testing.T) {
	if !isExempt("heapsize/zone.go", "Zone") {
		t.Error("a listed use is not exempt")
	}
	if isExempt("heapsize/zone.go", "ZoneBounds") || isExempt("heapsize/measure.go", "Zone") {
		t.Error("another function or file is exempt too")
	}
}

// TestOnlyMonotonicTime looks at all uses of package time in what the promises rest on. Differences and comparisons of instants that
// time.Now gave are made by the monotonic clock, which nobody can step; so is every timer. Whatever else can be done with
// an instant is of the wall clock, and none of it may occur.
func TestOnlyMonotonicTime(t *testing.T) {
	allowed := map[string]bool{
		"Now": true, "Since": true, "Until": true, "After": true, "AfterFunc": true, "NewTimer": true, "NewTicker": true, "Sleep": true,
		"ParseDuration": true,
	}
	allowedMethods := map[string]bool{"Sub": true, "Add": true, "Before": true, "After": true, "Compare": true, "IsZero": true}

	loaded, err := packages.Load(&packages.Config{Mode: packages.LoadSyntax}, libraryPackages(t)...)
	if err != nil {
		t.Fatal(err)
	}
	uses, unseen := 0, maps.Clone(inWallTime)
	for _, p := range loaded {
		for _, err := range p.Errors {
			t.Fatal(err)
		}
		for _, file := range p.Syntax {
			delete(unseen, p.Name+"/"+filepath.Base(p.Fset.Position(file.Pos()).Filename))
			ast.Inspect(file, func(node ast.Node) bool {
				name, ok := node.(*ast.Ident)
				if !ok {
					return true
				}
				function, ok := p.TypesInfo.Uses[name].(*types.Func)
				if !ok || function.Pkg() == nil || function.Pkg().Path() != "time" {
					return true
				}
				uses++
				receiver := function.Signature().Recv()
				position := p.Fset.Position(name.Pos())
				if isExempt(p.Name+"/"+filepath.Base(position.Filename), name.Name) {
					return true
				}
				if receiver == nil && !allowed[name.Name] || receiver != nil && isTime(receiver.Type()) && !allowedMethods[name.Name] {
					t.Errorf("%v: time.%s depends on the wall clock", position, name.Name)
				}
				return true
			})
		}
	}
	for file := range unseen {
		t.Errorf("inWallTime names %s, which does not exist", file)
	}
	if uses == 0 {
		t.Error("no use of time was found")
	}
}

// libraryPackages returns the root package and what it imports of its module, except the bus and telemetry.
func libraryPackages(t *testing.T) (paths []string) {
	const root = "github.com/go-nearcache/nearcache"
	loaded, err := packages.Load(&packages.Config{Mode: packages.NeedName | packages.NeedImports | packages.NeedDeps}, root)
	if err != nil {
		t.Fatal(err)
	}
	for p := range packages.Postorder(loaded) {
		if path, ours := strings.CutPrefix(p.PkgPath, root); ours && !strings.HasPrefix(path, "/broadcast") && path != "/telemetry" {
			paths = append(paths, p.PkgPath)
		}
	}
	return paths
}

func isTime(t types.Type) bool {
	if pointer, ok := t.(*types.Pointer); ok {
		t = pointer.Elem()
	}
	named, ok := t.(*types.Named)
	return ok && named.Obj().Name() == "Time"
}
