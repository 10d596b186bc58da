// Package codesize limits the machine code that one more value type adds to a user's program.
//
// Go compiles generic code again for each value type, in every package that mentions the cache. So this code decides
// how long a user's builds take. To print the sizes:
//
//	go test -v ./test/codesize
package codesize
