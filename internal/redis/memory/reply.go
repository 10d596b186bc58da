package memory

import (
	"fmt"
	"strconv"
)

// A command returns its reply as one of these RESP types, or as a string (a bulk string), an int, an int64, nil or a
// []any.
type (
	status  string // a RESP simple string, such as OK
	failure string // a RESP error
	pairs   []any  // a RESP3 map, as alternating names and values
	push    []any
)

func appendValue(b []byte, value any, protocol int) []byte {
	list := func(kind byte, n int, values []any) []byte {
		b = append(strconv.AppendInt(append(b, kind), int64(n), 10), "\r\n"...)
		for _, v := range values {
			b = appendValue(b, v, protocol)
		}
		return b
	}
	switch v := value.(type) {
	case nil:
		if protocol == 2 {
			return append(b, "$-1\r\n"...)
		}
		return append(b, "_\r\n"...)
	case string:
		return fmt.Appendf(b, "$%d\r\n%s\r\n", len(v), v)
	case status:
		return fmt.Appendf(b, "+%s\r\n", v)
	case failure:
		return fmt.Appendf(b, "-%s\r\n", v)
	case int, int64:
		return fmt.Appendf(b, ":%d\r\n", v)
	case []any:
		return list('*', len(v), v)
	case push:
		return list('>', len(v), v)
	case pairs:
		if protocol == 2 {
			return list('*', len(v), v)
		}
		return list('%', len(v)/2, v)
	}
	panic(fmt.Sprintf("in-memory Redis: a command returned a %T", value))
}
