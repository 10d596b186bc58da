package dropin

import (
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/wire/lua"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// Fields of a hash (Redis 7.4) and members of a set (Redis 8.12) may have a TTL of their own. Both are called fields
// here. The server sends the invalidation only when it removes the field, which may be many seconds later. So a fill
// asks for these TTLs in its round trip, and the reply expires with the first of its fields.
//
//   - If the command names its fields, HPTTL or SPTTL returns their TTLs.
//   - If the reply depends on all fields of a hash, a script returns their shortest TTL.
//   - For a set, a very large hash, or a server that refuses the script, only the key's encoding is known. If that
//     encoding allows TTLs, the reply is cached only for briefTTL.

// The commands that a fill adds if its reply depends on all fields of a hash or set.
const (
	scriptCommand   = "EVAL_RO"
	encodingCommand = "OBJECT"
)

// A container is a Redis type whose fields may have TTLs: a hash or a set.
type container struct {
	ttl, keyword string // the command for the TTLs of fields, and the word before their names
}

var (
	hashes = container{ttl: "HPTTL", keyword: "FIELDS"}
	sets   = container{ttl: "SPTTL", keyword: "MEMBERS"}

	onlyHashes, onlySets, anyContainer = []container{hashes}, []container{sets}, []container{hashes, sets}
)

// fieldsOf returns the types of key whose fields a reply may depend on, and the names of those fields. Without names,
// it depends on all fields.
func fieldsOf(parts []string) (containers []container, names []string) {
	switch CommandNamed(parts[0]).Name {
	case "HGET", "HMGET", "HEXISTS", "HSTRLEN":
		return onlyHashes, parts[2:]
	case "HGETALL", "HKEYS", "HVALS", "HLEN":
		return onlyHashes, nil
	case "SISMEMBER", "SMISMEMBER":
		return onlySets, parts[2:]
	case "SMEMBERS", "SCARD", "SORT_RO":
		return onlySets, nil
	case "EVAL_RO", "EVALSHA_RO", "FCALL_RO", "EXISTS", "TYPE", "EXPIRETIME", "PEXPIRETIME":
		return anyContainer, nil // a key expires with its last field
	}
	return nil, nil
}

// scriptLimit returns the most fields whose TTLs the script examines. The script's time grows with the hash, so the
// limit is low for a constant-time command such as HLEN.
func scriptLimit(command string) string {
	switch CommandNamed(command).Name {
	case "HGETALL", "HKEYS", "HVALS":
		return "2048"
	}
	return "128"
}

// A support says whether a server has a command.
type support uint8

const (
	supportUnknown support = iota
	supported
	unsupported
	perhapsUnsupported // some cluster node has refused the command, but perhaps not this one
)

// worthAsking reports whether the server may answer the command.
func (s support) worthAsking() bool { return s == supportUnknown || s == supported }

// fieldSupport remembers which servers support the commands that return the TTLs of fields.
type fieldSupport struct {
	answers sync.Map // supportKey → supportAnswer
}

// A supportKey has the server's address, because a pointer would keep every former server in memory.
type supportKey struct{ command, address string }

func supportKeyOf(command string, s *servers.Server) supportKey {
	return supportKey{command, s.Node.Address}
}

type supportAnswer struct {
	process servers.Process
	support support
}

func (f *fieldSupport) of(command string, s *servers.Server) support {
	found, _ := f.answers.Load(supportKeyOf(command, s))
	if answer, ok := found.(supportAnswer); ok && answer.process == s.Process() {
		return answer.support
	}
	return supportUnknown
}

// learn records which commands the server supports, from the answers to a miss. It ignores answers that may not be from
// the tracked server, because during an upgrade another server can run an older version.
func (f *fieldSupport) learn(m *Miss, from *Reply) {
	// Read the server's identity before checking the token, which a restart ends. Otherwise the old process's answers
	// could be recorded for the new process.
	process := m.Server.Process()
	if !m.token.Of(from.Shard) || !m.token.Current() {
		return
	}
	for _, q := range m.Questions {
		shown := supportShownBy(q)
		if shown == unsupported && from.Unidentified {
			shown = perhapsUnsupported
		}
		if shown != supportUnknown {
			f.answers.Store(supportKeyOf(q.Parts[0], m.Server), supportAnswer{process, shown})
		}
	}
}

func supportShownBy(q Question) support {
	refused := reply.IsDenied(q.Err) || reply.Is(q.Err, reply.Other)
	switch command := q.Parts[0]; {
	case command == encodingCommand: // nothing could replace OBJECT ENCODING, so it is sent even after a refusal
		return supportUnknown
	case q.Err == nil, reply.Is(q.Err, reply.WrongType):
		return supported
	case reply.Is(q.Err, reply.UnknownCommand), command == scriptCommand && refused:
		return unsupported
	}
	return supportUnknown
}

// forget makes the next miss find out what a server supports.
func (f *fieldSupport) forget(s *servers.Server) {
	for _, command := range []string{hashes.ttl, sets.ttl, scriptCommand} {
		f.answers.Delete(supportKeyOf(command, s))
	}
}

// question builds the HPTTL or SPTTL command for the named fields of a key.
func (c container) question(key string, names ...string) Question {
	return Question{Parts: append([]string{c.ttl, key, c.keyword, strconv.Itoa(len(names))}, names...), KeyAt: 1}
}

// askAboutFields adds to m.Questions the commands that return the TTLs of the fields that the reply depends on.
func (m *Miss) askAboutFields(known *fieldSupport, parts []string) {
	containers, names := fieldsOf(parts)
	named, mayExpire := len(names) > 0, false
	m.fields, m.namesFields = containers, named
	for _, c := range containers {
		ttls := known.of(c.ttl, m.Server)
		mayExpire = mayExpire || ttls.worthAsking()
		switch {
		case ttls == perhapsUnsupported:
			m.guessed = true
		case named && ttls.worthAsking():
			m.Questions = append(m.Questions, c.question(m.Key, names...))
		case ttls == supportUnknown:
			m.Questions = append(m.Questions, c.question(m.Key, "")) // shows whether the server has the command
		}
	}
	if mayExpire && !named {
		m.askAboutAllFields(known, parts[0])
	}
}

// askAboutAllFields adds the script that returns the shortest TTL of a hash's fields. Where the script does not apply
// or is refused, it adds OBJECT ENCODING, which shows whether fields can have TTLs. It adds both while the server's
// support for the script is unknown.
func (m *Miss) askAboutAllFields(known *fieldSupport, command string) {
	m.compact = "listpackex"
	if server := m.Server.Status().Server; reply.MayBeValkey(server.Product, server.Version, 9, 2) {
		m.compact = "listpack" // the encoding stays when a field gets a TTL
	}
	script := unsupported
	if slices.Contains(m.fields, hashes) && known.of(hashes.ttl, m.Server).worthAsking() {
		script = known.of(scriptCommand, m.Server)
	}
	if script.worthAsking() {
		parts := []string{scriptCommand, lua.ShortestFieldTTL, "1", m.Key, scriptLimit(command), m.compact}
		m.Questions = append(m.Questions, Question{Parts: parts, KeyAt: 3})
	}
	if script != supported {
		m.Questions = append(m.Questions, Question{Parts: []string{encodingCommand, "ENCODING", m.Key}, KeyAt: 2})
	}
}

// fieldTTL returns the shortest TTL of the fields that a reply depends on, at most m.ttl. brief means that a field may
// have a shorter TTL, which the answers do not show.
func (m *Miss) fieldTTL(known *fieldSupport, from *Reply) (left time.Duration, brief bool) {
	if len(m.fields) == 0 {
		return m.ttl, false
	}
	known.learn(m, from)
	if m.namesFields && showsExpiredField(m.Questions, from) {
		return 0, false
	}
	left, certain := m.shortestTTL()
	if m.guessed && !from.Unidentified {
		known.forget(m.Server)
		return left, true
	}
	mayExpire := func(c container) bool { return known.of(c.ttl, m.Server) != unsupported }
	return left, !certain && slices.ContainsFunc(m.fields, mayExpire)
}

// absentField is the TTL of a field that does not exist.
const absentField = int64(-2)

// showsExpiredField reports whether the reply to a command that names its fields shows a field without any time left.
// In the millisecond of its expiry, HPTTL reports a field as absent, but HGET still returns it.
func showsExpiredField(questions []Question, from *Reply) bool {
	for _, q := range questions {
		ttls, _ := q.Answer.([]any)
		for i, ttl := range ttls {
			if ttl == absentField && from.showsField(i) {
				return true
			}
		}
	}
	return false
}

// showsField reports whether the reply differs from that for an absent field, at the index of a named field.
func (r *Reply) showsField(index int) bool {
	if r.Message != nil {
		return messageShowsField(*r.Message, index)
	}
	value := r.Value
	switch values := value.(type) {
	case []bool:
		return index < len(values) && values[index]
	case []any:
		if index < len(values) {
			value = values[index]
		}
	}
	return value != nil && value != Absent{} && value != false && value != int64(0)
}

func messageShowsField(message rueidis.RedisMessage, index int) bool {
	if message.IsArray() {
		if elements, _ := message.ToArray(); index < len(elements) {
			message = elements[index]
		}
	}
	if message.IsInt64() {
		n, _ := message.ToInt64()
		return n != 0
	}
	return !message.IsNil()
}

// shortestTTL returns the shortest TTL in the answers, at most m.ttl, and whether no field can expire earlier. The
// script and OBJECT ENCODING come last in m.Questions, so their answers decide certain.
func (m *Miss) shortestTTL() (left time.Duration, certain bool) {
	left, certain = m.ttl, true
	shorten := func(answer any) {
		if ms, ok := answer.(int64); ok && ms >= 0 {
			left = min(left, l2.TTL(ms))
		}
	}
	for _, q := range m.Questions {
		switch q.Parts[0] {
		case scriptCommand, encodingCommand:
			if _, examined := q.Answer.(int64); examined && q.Err == nil {
				shorten(q.Answer)
				return left, true
			}
			certain = q.Err == nil && !m.allowsTTLs(q.Answer)
		default:
			certain = certain && supportShownBy(q) != supportUnknown
			ttls, _ := q.Answer.([]any)
			for _, ttl := range ttls {
				shorten(ttl)
			}
		}
	}
	return left, certain
}

// allowsTTLs reports whether the fields of a key with this encoding may have TTLs.
func (m *Miss) allowsTTLs(encoding any) bool {
	return encoding == "hashtable" || encoding == "listpackex" || encoding == m.compact
}
