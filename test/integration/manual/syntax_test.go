package manual_test

import (
	"go/ast"
	"iter"
)

// nodes yields the nodes of one type in a syntax tree, in source order.
func nodes[N ast.Node](tree ast.Node) iter.Seq[N] {
	return func(yield func(N) bool) {
		for node := range ast.Preorder(tree) {
			if typed, ok := node.(N); ok && !yield(typed) {
				return
			}
		}
	}
}

// nameOf returns the last name of x or x.y, and "" for other expressions.
func nameOf(expression ast.Expr) string {
	switch e := expression.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}
