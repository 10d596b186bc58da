//go:build full

package codesize

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// code is the bytes of machine code of a package, by function. All instances of a generic function count together.
type code map[string]int

var functionHeading = regexp.MustCompile(`^(\S.*) STEXT .*\bsize=(\d+)`)

// parseListing reads the output of go build -gcflags=-S, and returns the code of each package.
func parseListing(listing string) map[string]code {
	packages := make(map[string]code)
	current := make(code)
	for line := range strings.Lines(listing) {
		if path, ok := strings.CutPrefix(line, "# "); ok {
			current = make(code)
			packages[strings.TrimSpace(path)] = current
		} else if match := functionHeading.FindStringSubmatch(line); match != nil {
			size, _ := strconv.Atoi(match[2]) // the pattern admits only digits
			current[shortName(match[1])] += size
		}
	}
	return packages
}

// shortName removes the type arguments and the package's parent directories from a symbol.
func shortName(symbol string) string {
	var name strings.Builder
	depth := 0
	for _, r := range symbol {
		switch {
		case r == '[':
			depth++
		case r == ']':
			depth--
		case depth == 0:
			name.WriteRune(r)
		}
	}
	return name.String()[strings.LastIndex(name.String(), "/")+1:]
}

func (c code) minus(other code) code {
	difference := make(code)
	maps.Copy(difference, c)
	for function, size := range other {
		difference[function] -= size
	}
	return difference
}

func (c code) total() (sum int) {
	for _, size := range c {
		sum += size
	}
	return sum
}

// largest returns a line for each of the n largest functions.
func (c code) largest(n int) string {
	functions := slices.SortedFunc(maps.Keys(c), func(a, b string) int {
		return cmp.Or(cmp.Compare(c[b], c[a]), cmp.Compare(a, b))
	})
	var lines strings.Builder
	for _, function := range functions[:min(n, len(functions))] {
		fmt.Fprintf(&lines, "%8d  %s\n", c[function], function)
	}
	return lines.String()
}
