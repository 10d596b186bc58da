package main

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/exampletest"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
)

func TestMain(m *testing.M) { leakcheck.Main(exampletest.With(m, exampletest.Redis)) }

// outputOfMain runs the program, and returns its output without the durations.
func outputOfMain() string {
	reader, writer, err := os.Pipe()
	check(err)
	defer reader.Close()
	stdout := os.Stdout
	os.Stdout = writer
	main() // its few lines fit into the pipe
	os.Stdout = stdout
	check(writer.Close())
	output, err := io.ReadAll(reader)
	check(err)
	return regexp.MustCompile(` +\d+\.\d\d ms`).ReplaceAllString(string(output), "")
}

// The second run must miss too, although it finds the Redis of the first.
func Example() {
	fmt.Print(outputOfMain())
	fmt.Print(outputOfMain())
	// Output:
	// POST /login
	//   get users
	//     PIPELINE
	//     SET
	//     load users
	//     EVALSHA
	//   publish logins
	//     process logins
	// POST /login
	//   get users
	//     PIPELINE
	//     SET
	//     load users
	//     EVALSHA
	//   publish logins
	//     process logins
}
