package memory_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strconv"
	"testing"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestEveryScriptIsImitated(t *testing.T) {
	t.Parallel()
	file, err := parser.ParseFile(token.NewFileSet(), "../../wire/lua/lua.go", nil, 0)
	testutil.Check(t, err)
	var texts []string
	for node := range ast.Preorder(file) {
		if literal, ok := node.(*ast.BasicLit); ok {
			text, err := strconv.Unquote(literal.Value)
			testutil.Check(t, err)
			texts = append(texts, text)
		}
	}
	if slices.Sort(texts); !slices.Equal(texts, memory.ScriptTexts()) {
		t.Errorf("package lua has %d scripts, and %d are imitated: add the new one to scripts.go", len(texts), len(memory.ScriptTexts()))
	}
}
