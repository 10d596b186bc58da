package lua_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// computedKeys lists the only calls whose key is not written as KEYS[n].
var computedKeys = map[string][]string{
	// Only the server knows the replication ID in this key. FollowReplicas needs the tracking of Redis or Valkey anyway.
	"Heartbeat": {"call('SET', beat", "call('DEL', beat"},
}

var (
	anyCall      = regexp.MustCompile(`\bredis\.(\w+(?:\([^,)]*(?:,[^,)]*)?)?)`)
	declaredCall = regexp.MustCompile(`^redis\.p?call\(('INFO'|('OBJECT', )?'\w+', KEYS\[\d\][,)])`)
	severalKeys  = regexp.MustCompile(`^redis\.p?call\('(DEL|UNLINK|EXISTS|TOUCH|MGET|MSET\w*|RENAME\w*|COPY|\w*MOVE|\w+STORE)', KEYS\[\d\],`)
)

// undeclaredCalls returns the start of each call that may use a key outside KEYS.
func undeclaredCalls(script string) (calls []string) {
	for _, at := range anyCall.FindAllStringSubmatchIndex(script, -1) {
		if call := script[at[0]:]; !declaredCall.MatchString(call) || severalKeys.MatchString(call) {
			calls = append(calls, script[at[2]:at[3]])
		}
	}
	return calls
}

// scripts returns every string constant of the package, by its name.
func scripts(t *testing.T) map[string]string {
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	texts := make(map[string]string)
	for _, path := range slices.DeleteFunc(paths, func(path string) bool { return strings.HasSuffix(path, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		var name string
		for node := range ast.Preorder(file) {
			switch node := node.(type) {
			case *ast.ValueSpec:
				name = node.Names[0].Name
			case *ast.BasicLit:
				if text, err := strconv.Unquote(node.Value); err == nil {
					texts[name] += text
				}
			}
		}
	}
	return texts
}

// Dragonfly refuses a script's access to a key that is not in KEYS.
func TestScriptsUseOnlyDeclaredKeys(t *testing.T) {
	found := make(map[string][]string)
	for name, script := range scripts(t) {
		if calls := undeclaredCalls(script); calls != nil {
			found[name] = calls
		}
	}
	if !maps.EqualFunc(found, computedKeys, slices.Equal) {
		t.Errorf("these calls may use undeclared keys: pass each key in KEYS\n got: %q\nwant: %q", found, computedKeys)
	}
}

func TestUndeclaredCallsAreRecognized(t *testing.T) {
	for _, script := range []string{
		`redis.call('GET', ARGV[1])`,
		`redis.pcall('GET', KEYS[1] .. ':next')`,
		`redis.call('DEL', KEYS[1], ARGV[1])`,
		`redis.call('OBJECT', 'ENCODING', name)`,
		`redis.call('SET', KEYS[1], redis.call('GET', 'other'))`,
		`redis.call(unpack(ARGV))`,
		`local run = redis.call`,
	} {
		if calls := undeclaredCalls(script); len(calls) != 1 {
			t.Errorf("%s: found %q, want one call", script, calls)
		}
	}
}
