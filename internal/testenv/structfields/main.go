// Structfields lists the exported structs of the given packages for scripts/api. After each name comes "exported" if all its fields are, and otherwise "unexported".
// Only a struct of the first kind allows an unkeyed literal in another package.
package main

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"log"
	"os"
	"os/exec"
	"strings"
)

func main() {
	list := exec.Command("go", append([]string{"list", "-export", "-f", "{{if .GoFiles}}{{.ImportPath}} {{.Export}}{{end}}"}, os.Args[1:]...)...)
	list.Stderr = os.Stderr
	packages, err := list.Output()
	if err != nil {
		log.Fatal(err)
	}
	for line := range strings.Lines(string(packages)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		pkg, err := importer.ForCompiler(token.NewFileSet(), "gc", func(string) (io.ReadCloser, error) { return os.Open(file) }).Import(path)
		if err != nil {
			log.Fatal(err)
		}
		for _, name := range pkg.Scope().Names() {
			object, isType := pkg.Scope().Lookup(name).(*types.TypeName)
			if !isType || !object.Exported() {
				continue
			}
			if s, ok := object.Type().Underlying().(*types.Struct); ok && s.NumFields() > 0 {
				fmt.Println(path+"."+name, kindOf(s))
			}
		}
	}
}

func kindOf(s *types.Struct) string {
	for field := range s.Fields() {
		if !field.Exported() {
			return "unexported"
		}
	}
	return "exported"
}
