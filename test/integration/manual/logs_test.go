package manual_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func TestLogTable(t *testing.T) {
	t.Parallel()
	documented := entries(section(t, "docs/design/logs.md", "Messages"))
	used := make(map[string]bool)
	for _, line := range logLines(t) {
		longest := ""
		for beginning := range documented {
			if strings.HasPrefix(line.message, beginning) && len(beginning) > len(longest) {
				longest = beginning
			}
		}
		used[longest] = true
		switch level := documented[longest]; {
		case line.level == "DEBUG": // not for operators
		case longest == "":
			t.Errorf("%s logs %q (%s): add its beginning to the table in docs/design/logs.md", line.file, line.message, line.level)
		case level != line.level && level != "varies":
			t.Errorf("%s logs %q as %s, and docs/design/logs.md says %s", line.file, line.message, line.level, level)
		}
	}
	for beginning := range documented {
		if !used[beginning] {
			t.Errorf("docs/design/logs.md lists %q, which nothing logs", beginning)
		}
	}
}

type logLine struct{ file, level, message string }

// logMessage matches the package name with which every message begins.
var logMessage = regexp.MustCompile(`^[a-z]+: `)

// logLines finds the messages that the product passes to slog, directly or through a function with a parameter named message.
func logLines(t *testing.T) (lines []logLine) {
	t.Helper()
	sources := make(map[string]*ast.File)
	for _, name := range productFiles(t) {
		file, err := parser.ParseFile(token.NewFileSet(), name, read(t, name), parser.SkipObjectResolution)
		check(t, err)
		sources[name] = file
	}
	loggers := map[string]string{"Log": "", "LogAttrs": ""} // the level of each function; empty if an argument gives it
	for _, method := range []string{"Debug", "Info", "Warn", "Error"} {
		loggers[method], loggers[method+"Context"] = strings.ToUpper(method), strings.ToUpper(method)
	}
	for _, file := range sources {
		for function := range nodes[*ast.FuncDecl](file) {
			for call := range nodes[*ast.CallExpr](function) {
				passesMessage := slices.ContainsFunc(call.Args, func(argument ast.Expr) bool { return nameOf(argument) == "message" })
				if nameOf(call.Fun) == "LogAttrs" && passesMessage {
					loggers[function.Name.Name] = levelOf(call, "")
				}
			}
		}
	}
	for name, file := range sources {
		for call := range nodes[*ast.CallExpr](file) {
			level, logs := loggers[nameOf(call.Fun)]
			if !logs {
				continue
			}
			for _, argument := range call.Args {
				for _, message := range beginnings(file, argument) {
					if logMessage.MatchString(message) {
						lines = append(lines, logLine{name, levelOf(call, level), message})
					}
				}
			}
		}
	}
	return lines
}

func levelOf(call *ast.CallExpr, otherwise string) string {
	for _, argument := range call.Args {
		if level, ok := strings.CutPrefix(nameOf(argument), "Level"); ok {
			return strings.ToUpper(level)
		}
	}
	return otherwise
}

// beginnings returns how the values of a string expression begin. It follows the constants and maps that the file declares.
func beginnings(file *ast.File, expression ast.Expr) (all []string) {
	switch e := expression.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(e.Value); err == nil {
			return []string{text}
		}
	case *ast.BinaryExpr:
		rest := beginnings(file, e.Y)
		if rest == nil {
			return beginnings(file, e.X)
		}
		for _, left := range beginnings(file, e.X) {
			for _, right := range rest {
				all = append(all, left+right)
			}
		}
	case *ast.IndexExpr:
		return beginnings(file, e.X)
	case *ast.CompositeLit:
		for pair := range nodes[*ast.KeyValueExpr](e) {
			all = append(all, beginnings(file, pair.Value)...)
		}
	case *ast.Ident:
		for spec := range nodes[*ast.ValueSpec](file) {
			if len(spec.Values) == 1 && spec.Names[0].Name == e.Name {
				return beginnings(file, spec.Values[0])
			}
		}
	}
	return all
}
