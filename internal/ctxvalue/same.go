package ctxvalue

import (
	"reflect"
	"strings"
)

// SameTransaction reports whether two context values write in one transaction. A savepoint of GORM or pgx is another
// value than its transaction.
func SameTransaction(a, b any) bool {
	if !KindOf(a).MayRollBack() || !KindOf(b).MayRollBack() {
		return false
	}
	a, b = underlying(a), underlying(b)
	return IsComparable(a) && a == b
}

// underlying returns what a transaction shares with its savepoints.
func underlying(transaction any) any {
	v := reflect.ValueOf(transaction)
	switch name := classOf(v.Type()).name; {
	case name == gormDB:
		return fieldOf(fieldOf(v, "Statement"), "ConnPool").Interface()
	case strings.HasPrefix(name, "github.com/jackc/pgx") && v.MethodByName("Conn").IsValid():
		return v.MethodByName("Conn").Call(nil)[0].Interface()
	}
	return transaction
}
