// Package codesize limits the machine code that one more value type adds to a user's program, and checks that
// users' packages do not compile the library's internal types.
//
// Go compiles generic code again for each value type, in every package that mentions the cache. So this code decides
// how long a user's builds take. To print the sizes:
//
//	go test -tags full -v ./test/codesize
package codesize
