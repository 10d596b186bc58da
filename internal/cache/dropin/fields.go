package dropin

import (
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/cmdinfo"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// Fields of a hash (Redis 7.4) and members of a set (Redis 8.12) may have a TTL of their own. Both are called fields here. The server sends the invalidation only when it
// removes the field, which may be many seconds later.
//
// A reply that names its fields expires with them. The earliest expiry of all fields would cost as much as reading the whole key. So a reply that depends on all fields is
// brief if the key's encoding allows such TTLs.

// A container is a type whose fields may expire.
type container struct {
	ttl, keyword string // the command for the TTLs of fields, and the word before their names
}

var (
	hashes = container{ttl: "HPTTL", keyword: "FIELDS"}
	sets   = container{ttl: "SPTTL", keyword: "MEMBERS"}

	onlyHashes, onlySets, anyContainer = []container{hashes}, []container{sets}, []container{hashes, sets}
)

// fieldsOf returns the types of key whose fields a reply may depend on, and the names of those fields. Without names, it depends on all fields.
func fieldsOf(parts []string) (containers []container, names []string) {
	switch cmdinfo.Named(parts[0]).Name {
	case "HGET", "HMGET", "HEXISTS", "HSTRLEN":
		return onlyHashes, parts[2:]
	case "HGETALL", "HKEYS", "HVALS", "HLEN":
		return onlyHashes, nil
	case "SISMEMBER", "SMISMEMBER":
		return onlySets, parts[2:]
	case "SMEMBERS", "SCARD", "SORT_RO":
		return onlySets, nil
	case "EVAL_RO", "EVALSHA_RO", "FCALL_RO", "EXISTS", "TYPE", "EXPIRETIME", "PEXPIRETIME": // a key expires with its last field
		return anyContainer, nil
	}
	return nil, nil
}

// fieldSupport remembers which servers have TTLs of fields.
type fieldSupport struct {
	answers sync.Map // supportKey → supportAnswer
}

// A supportKey has the server's address, because a pointer would keep every former server in memory.
type supportKey struct{ command, address string }

func supportKeyOf(command string, s *servers.Server) supportKey {
	return supportKey{command, s.Node.Address}
}

type supportAnswer struct {
	process   servers.Process
	supported bool
	guessed   bool // another node of the cluster may have answered, and its version may differ
}

// of returns whether a server has the command for the TTLs of a container. Until that is known, it counts as supported.
func (f *fieldSupport) of(c container, s *servers.Server) (_ supportAnswer, known bool) {
	if found, ok := f.answers.Load(supportKeyOf(c.ttl, s)); ok && found.(supportAnswer).process == s.Process() {
		return found.(supportAnswer), true
	}
	return supportAnswer{supported: true}, false
}

// askAboutFields gives a miss the questions that fieldTTL needs.
func (r *Cache) askAboutFields(m *Miss, parts []string) {
	containers, names := fieldsOf(parts)
	all, mayExpire := len(names) == 0, false
	if m.fields = containers; all {
		names = []string{""} // only to find out whether the server has the command
	}
	for _, c := range containers {
		answer, known := r.fieldSupport.of(c, m.Server)
		mayExpire, m.guessed = mayExpire || answer.supported, m.guessed || answer.guessed
		if !known || answer.supported && !all {
			m.Questions = append(m.Questions, Question{Parts: append([]string{c.ttl, m.Key, c.keyword, strconv.Itoa(len(names))}, names...), KeyAt: 1})
		}
	}
	if mayExpire && all {
		m.Questions = append(m.Questions, Question{Parts: []string{"OBJECT", "ENCODING", m.Key}, KeyAt: 2})
	}
}

// fieldTTL returns how long the fields of a reply live, at most m.ttl. The reply is brief if that is unknown.
// Only a reply that L1 may store shows what the tracked server supports. During an upgrade, others can come from an older version.
func (r *Cache) fieldTTL(m *Miss, from *Reply) (left time.Duration, brief bool) {
	left = m.ttl
	for _, q := range m.Questions {
		if q.Parts[0] == "OBJECT" {
			brief = q.Err != nil || q.Answer == "hashtable" || q.Answer == "listpackex" // no field can expire in the other encodings
			continue
		}
		lacking := reply.Is(q.Err, reply.UnknownCommand)
		if q.Err != nil && !lacking && !reply.Is(q.Err, reply.WrongType) {
			brief = true
			continue
		}
		if process := m.Server.Process(); m.token.Of(from.Shard) && m.token.Current() { // in this order, since a new process ends the token
			r.fieldSupport.answers.Store(supportKeyOf(q.Parts[0], m.Server), supportAnswer{process, !lacking, lacking && from.Unidentified})
		}
		ttls, _ := q.Answer.([]any)
		for _, ttl := range ttls {
			if ms, ok := ttl.(int64); ok && ms >= 0 {
				left = min(left, l2.TTL(ms))
			}
		}
	}
	if m.guessed && !from.Unidentified { // the next miss asks
		for _, c := range m.fields {
			r.fieldSupport.answers.Delete(supportKeyOf(c.ttl, m.Server))
		}
		return left, true
	}
	return left, brief && slices.ContainsFunc(m.fields, func(c container) bool {
		answer, _ := r.fieldSupport.of(c, m.Server)
		return answer.supported || answer.guessed
	})
}
