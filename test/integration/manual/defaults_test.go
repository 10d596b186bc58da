package manual_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"strings"
	"testing"
)

// defaultSentence matches "Default 1 s; from 5 ms to 10 minutes." and "Required; unique in its client."
var defaultSentence = regexp.MustCompile(`\. (Default:? |Required[;.])`)

func TestEveryOptionStatesItsDefault(t *testing.T) {
	t.Parallel()
	structs := rootStructs(t)
	var checkFields func(structure string)
	checkFields = func(structure string) {
		for _, field := range structs[structure] {
			if !field.Names[0].IsExported() {
				continue
			}
			if comment := strings.Join(strings.Fields(field.Doc.Text()), " "); !defaultSentence.MatchString(comment) {
				t.Errorf(`the comment of %s.%s needs a sentence that begins with "Default" or "Required"`,
					structure, field.Names[0].Name)
			}
			if nested, ok := field.Type.(*ast.Ident); ok {
				checkFields(nested.Name)
			}
		}
	}
	for _, structure := range []string{"Options", "ConfigOf", "BulkOptions"} {
		if len(structs[structure]) == 0 {
			t.Errorf("package nearcache has no struct %s", structure)
		}
		checkFields(structure)
	}
}

// rootStructs returns the fields of each struct of package nearcache.
func rootStructs(t *testing.T) map[string][]*ast.Field {
	t.Helper()
	structs := make(map[string][]*ast.Field)
	for _, name := range productFiles(t) {
		if strings.Contains(name, "/") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, read(t, name), parser.ParseComments)
		check(t, err)
		for spec := range nodes[*ast.TypeSpec](file) {
			if declared, ok := spec.Type.(*ast.StructType); ok {
				structs[spec.Name.Name] = declared.Fields.List
			}
		}
	}
	return structs
}
