package dropin

// A part is a command that the copy of a whole hash or set can answer: see whole.go. The zero value is any other
// command.
type part uint8

const (
	noPart part = iota
	hget
	hmget
	hexists
	hlen
	sismember
	smismember
	scard
)

// partOf returns the part that a command reads. It returns noPart if Redis would refuse the number of arguments.
func partOf(parts []string) part {
	p, fields, wanted := noPart, len(parts)-2, 1
	switch parts[0] {
	case "HGET", "hget":
		p = hget
	case "HEXISTS", "hexists":
		p = hexists
	case "SISMEMBER", "sismember":
		p = sismember
	case "HMGET", "hmget":
		p, wanted = hmget, max(fields, 1)
	case "SMISMEMBER", "smismember":
		p, wanted = smismember, max(fields, 1)
	case "HLEN", "hlen":
		p, wanted = hlen, 0
	case "SCARD", "scard":
		p, wanted = scard, 0
	}
	if fields != wanted {
		return noPart
	}
	return p
}

// A wholeType is a Redis type that L1 can copy, with the commands for that.
type wholeType struct {
	count, scan string
	stride      int    // the elements of one field in a reply to scan
	reader      string // a command that names fields, for Miss.askAboutFields
}

var (
	wholeHash = &wholeType{count: "HLEN", scan: "HSCAN", stride: 2, reader: "HMGET"}
	wholeSet  = &wholeType{count: "SCARD", scan: "SSCAN", stride: 1, reader: "SMISMEMBER"}
)

// of returns the type whose copy answers the part, or nil for noPart.
func (p part) of() *wholeType {
	switch p {
	case hget, hmget, hexists, hlen:
		return wholeHash
	case sismember, smismember, scard:
		return wholeSet
	default:
		return nil
	}
}

// hasUsualType reports whether a reply has the type in which a copy would answer. An error has not, and a program can
// make go-redis parse a reply into any type.
func (p part) hasUsualType(reply *Reply) bool {
	if reply.Message != nil {
		return p != noPart && (reply.Message.IsNil() || reply.Message.Error() == nil)
	}
	switch reply.Value.(type) {
	case string, Absent:
		return p == hget
	case []any:
		return p == hmget
	case bool:
		return p == hexists || p == sismember
	case []bool:
		return p == smismember
	case int64:
		return p == hlen || p == scard
	}
	return false
}
