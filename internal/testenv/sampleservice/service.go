// Package sampleservice generates a small HTTP service with one cache for each of several struct types. The benchmark
// of builds and the test of code size compile it.
//
// The package caches makes the caches, the package handler reads and deletes items, and main uses both.
package sampleservice

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"text/template"
)

// The packages of a service.
const (
	Caches  = "caches"
	Handler = "handler"
	Main    = "main"
)

// A Service describes the sources to generate.
type Service struct {
	Library Library
	Types   int    // the number of cached types, from 1 to MaxTypes
	Parent  string // the import path of the directory in which the go command runs

	// Each of the two packages compiles its revision into its code. So a new revision is an edit of that package.
	CachesRevision  string
	HandlerRevision string
}

//go:embed service.tmpl
var templateText string

var templates = template.Must(template.New("").Funcs(template.FuncMap{"expand": expand}).Parse(templateText))

// expand puts the name of a value type into a snippet of a Library.
func expand(snippet string, value valueType) string {
	return strings.ReplaceAll(snippet, "$T", value.Name)
}

// ImportPath returns the import path of Caches, Handler or Main.
func (s Service) ImportPath(pkg string) string { return path.Join(s.Parent, s.folder(pkg)) }

// Imports returns the packages that the service imports, apart from its own.
func (s Service) Imports() []string {
	always := []string{"context", "encoding/json", "log", "net/http", "time"}
	return slices.Concat(always, s.Library.Imports, s.Library.HandlerImports)
}

func (s Service) folder(pkg string) string {
	return fmt.Sprintf("generated/%s%d/%s", s.Library.ID, s.Types, pkg)
}

func (s Service) source(pkg string) ([]byte, error) {
	if s.Types < 1 || s.Types > MaxTypes {
		return nil, fmt.Errorf("a service cannot have %d types: use 1 to %d", s.Types, MaxTypes)
	}
	data := struct {
		Service
		Values []valueType
	}{s, valueTypes[:s.Types]}
	var text bytes.Buffer
	err := templates.ExecuteTemplate(&text, pkg, data)
	return text.Bytes(), err
}

// Write writes the sources of services into a scratch directory, and returns a flag for the go command.
//
// The flag is an overlay that shows the sources below the working directory. So the services use the dependencies of
// that directory's module, and the repository does not change.
func Write(scratch string, services ...Service) (flag string, err error) {
	files := make(map[string]string)
	for _, s := range services {
		for _, pkg := range []string{Caches, Handler, Main} {
			source, err := s.source(pkg)
			if err != nil {
				return "", err
			}
			file := filepath.Join(scratch, fmt.Sprintf("%s%d_%s.go", s.Library.ID, s.Types, pkg))
			if err := os.WriteFile(file, source, 0o644); err != nil {
				return "", err
			}
			files[filepath.Join(s.folder(pkg), pkg+".go")] = file
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": files})
	if err != nil {
		return "", err
	}
	file := filepath.Join(scratch, "overlay.json")
	return "-overlay=" + file, os.WriteFile(file, overlay, 0o644)
}
