package main

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// A right is the ACL permission for a command that the library sends.
type right struct {
	name      string // the permission's name in ACL SETUSER, without the +
	command   string // a harmless command that needs the permission; KEY stands for an unused key
	without   string // what fails if the user lacks the permission
	level     level
	since     [2]int   // the first Redis version (major, minor) with the command; zero for all
	cluster   bool     // needed only in a cluster
	fallbacks []string // commands that the library can use instead; one that works is enough
}

const (
	noLink    = "nearcache.Open fails"
	noReads   = "reads go to the loader or fail"
	noWrites  = "Set fails, and loaded values are not stored"
	noScripts = "loaded values are not stored, and Update fails"
	noTouch   = "Touch fails"
	noRecency = "LRU eviction removes the hottest keys first"
	noClear   = "Clear fails"
	noInfo    = "each reconnect restarts L1, and a name that moves to another primary is not noticed"
	onlyLog   = "optional, but ACL LOG gets entries"
)

// rights are the ACL permissions that doctor checks. They match the table in docs/servers.md#acl-permissions.
var rights = []right{
	{name: "client|tracking", command: "CLIENT TRACKING OFF", without: noLink, level: problem},
	{name: "role", command: "ROLE", fallbacks: []string{"INFO replication", "PING"}, without: noLink, level: problem},
	{name: "cluster|slots", command: "CLUSTER SLOTS", without: noLink, level: problem, cluster: true},
	{name: "cluster|myid", command: "CLUSTER MYID", fallbacks: []string{"CLUSTER NODES"}, without: noLink, level: problem, cluster: true},
	{name: "cluster|shards", command: "CLUSTER SHARDS", without: noLink, level: problem, since: [2]int{8, 0}, cluster: true},
	{name: "asking", command: "ASKING", without: noLink, level: problem, cluster: true},
	{name: "get", command: "GET KEY", without: noReads, level: problem},
	{name: "pttl", command: "PTTL KEY", without: noReads, level: problem},
	{name: "mget", command: "MGET KEY", without: noReads, level: problem},
	{name: "set", command: "SET KEY nobody PX 1000", without: noWrites, level: problem},
	{name: "del", command: "DEL KEY", without: noWrites, level: problem},
	{name: "evalsha", command: "EVALSHA 0000000000000000000000000000000000000000 1 KEY", without: noScripts, level: problem},
	{name: "eval", command: "EVAL return(1) 1 KEY", without: noScripts, level: problem},
	{name: "getrange", command: "GETRANGE KEY 0 0", without: noTouch, level: note},
	{name: "pexpire", command: "PEXPIRE KEY 1000", without: noTouch, level: note},
	{name: "touch", command: "TOUCH KEY", without: noRecency, level: note},
	{name: "scan", command: "SCAN 0 COUNT 1", without: noClear, level: note},
	{name: "unlink", command: "UNLINK KEY", without: noClear, level: note},
	{name: "cluster|nodes", command: "CLUSTER NODES", without: "mirror.New fails, and a cached absence can be stale while its slot migrates", level: note, cluster: true},
	{name: "cluster|getkeysinslot", command: "CLUSTER GETKEYSINSLOT 0 1", without: "a mirror scans a whole primary after a slot move", level: note, cluster: true},
	{name: "type", command: "TYPE KEY", without: onlyLog, level: note},
	{name: "client|trackinginfo", command: "CLIENT TRACKINGINFO", without: onlyLog, level: note},
	{name: "ping", command: "PING", without: onlyLog, level: note},
	{name: "info", command: "INFO server", without: noInfo, level: note},
	{name: "client|setinfo", command: "CLIENT SETINFO LIB-NAME rueidis", without: onlyLog, level: note, since: [2]int{7, 2}},
}

// A barrier lists what an ACL user lacks, or the server does not offer, for running the library.
type barrier struct {
	commands map[string]bool // commands that the ACL denies
	unknown  []string        // commands that the server does not know
	prefixes []string        // prefixes whose keys the ACL denies
	unseen   []string        // prefixes that could not be checked, because every command with a key is denied
}

// permissions tries each command under each prefix, and reports the ACL rule that grants what is missing.
func (s *server) permissions() {
	b := barrier{commands: make(map[string]bool)}
	unknownLevel := note // a missing command is a problem only if the library requires it
	for _, prefix := range s.prefixes {
		key := prefix + doctorKeys + rand.Text()
		barred, seen := false, false
		for _, r := range rights {
			if r.cluster && !s.clustered || s.older(r.since[0], r.since[1]) {
				continue
			}
			parts := strings.Fields(r.command)
			at := slices.Index(parts, "KEY")
			if at > 0 {
				parts[at] = key
			}
			err := do(s.ctx, s.client, parts...).Error()
			if err != nil && slices.ContainsFunc(r.fallbacks, s.runs) {
				continue
			}
			if reply.IsNetworkError(err) {
				s.unreachable(s.ctx, s.address, fmt.Errorf("%s: %w", parts[0], err))
				return
			}
			switch {
			case reply.Is(err, reply.CommandDenied):
				b.commands[r.name] = true
			case reply.Is(err, reply.KeyDenied):
				barred = true
			case reply.Is(err, reply.UnknownCommand):
				if r.level == problem {
					unknownLevel = problem
				}
				if !slices.Contains(b.unknown, r.name) {
					b.unknown = append(b.unknown, r.name)
				}
			case at > 0:
				seen = true
			}
		}
		if barred {
			b.prefixes = append(b.prefixes, prefix)
		} else if !seen {
			b.unseen = append(b.unseen, prefix)
		}
	}
	if len(b.unknown) > 0 {
		s.say("commands", unknownLevel, "the server lacks "+strings.Join(b.unknown, ", ")+": a proxy may block them, or they are renamed")
	}
	s.judge(b)
}

// testWrite tries the write with which Open tests tracking if Options.Prefixes is empty. Without -prefix, permissions
// has tried it already.
func (s *server) testWrite() {
	if s.guessed {
		return
	}
	err := do(s.ctx, s.client, "SET", servers.TestPrefix+doctorKeys+rand.Text(), "nobody", "PX", "1000").Error()
	if reply.Is(err, reply.KeyDenied) {
		s.say("prefix", note, fmt.Sprintf("services must set Options.Prefixes. Without that list, nearcache.Open "+
			"fails, because the user %s may not write under %s", s.user(), servers.TestPrefix))
	}
}

// pubSub reports whether the user may use a bus on Pub/Sub with the default prefix. It leaves the connection
// subscribed, so it runs last.
func (s *server) pubSub() {
	const prefix = "nearcache:bus:"
	channel := prefix + doctorKeys + rand.Text()
	published := do(s.ctx, s.client, "PUBLISH", channel, "").Error()
	subscribed := s.client.Do(s.ctx, s.client.B().Subscribe().Channel(channel).Build()).Error()
	if err := cmp.Or(published, subscribed); err != nil {
		s.say("pubsub", note, fmt.Sprintf("the user %s cannot publish and subscribe: %v. Only a bus or a Reloader on "+
			"Pub/Sub needs that, with +publish +subscribe +unsubscribe &%s*", s.user(), s.secrets.Redact(err), prefix))
		return
	}
	s.say("pubsub", fine, fmt.Sprintf("the user %s may publish and subscribe under %s", s.user(), prefix))
}

// runs reports whether a command succeeds.
func (s *server) runs(command string) bool {
	return do(s.ctx, s.client, strings.Fields(command)...).Error() == nil
}

func (s *server) judge(b barrier) {
	if len(b.commands) == 0 && len(b.prefixes) == 0 {
		s.say("rights", fine, fmt.Sprintf("the user %s has all permissions for keys under %s", s.user(), strings.Join(s.prefixes, " and ")))
		return
	}
	worst := note
	rule := []string{"ACL SETUSER", quote(s.user())}
	var effects []string
	lacking := make(map[string][]string) // the denied commands, grouped by what fails without them
	for _, r := range rights {
		if !b.commands[r.name] {
			continue
		}
		if r.level == problem {
			worst = problem
		}
		if lacking[r.without] == nil {
			effects = append(effects, r.without)
		}
		lacking[r.without] = append(lacking[r.without], r.name)
		rule = append(rule, "+"+r.name)
	}
	var may []string
	for _, effect := range effects {
		may = append(may, "run "+strings.Join(lacking[effect], ", ")+" ("+effect+")")
	}
	if len(b.prefixes) > 0 {
		worst = problem
		may = append(may, "use keys under "+strings.Join(b.prefixes, " and "))
	}
	text := fmt.Sprintf("the user %s may not %s", s.user(), strings.Join(may, "; nor "))
	closed := append(b.prefixes, b.unseen...)
	if s.guessed && len(closed) > 0 {
		text += ". With key patterns, services must set Options.Prefixes. " +
			"Name those prefixes with -prefix, and doctor adds them to the rule"
	} else {
		for _, prefix := range closed {
			rule = append(rule, keyRule(prefix))
		}
	}
	if len(rule) == 2 {
		s.say("rights", worst, text)
		return
	}
	s.say("rights", worst, text, strings.Join(rule, " "))
}

// keyRule returns the ACL SETUSER rule that allows the keys under a prefix. Redis refuses white space and null bytes in
// a key pattern, so they become the wildcard ?.
func keyRule(prefix string) string {
	escaped := strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`, "]", `\]`).Replace(prefix)
	for _, refused := range " \t\n\v\f\r\x00" {
		escaped = strings.ReplaceAll(escaped, string(refused), "?")
	}
	return quote("~" + escaped + "*")
}

// quote quotes an argument for redis-cli, if it needs quoting.
func quote(argument string) string {
	plain := func(b byte) bool { return b > ' ' && b < 0x7f && b != '"' && b != '\'' && b != '\\' }
	var quoted strings.Builder
	needed := argument == ""
	for _, b := range []byte(argument) {
		switch {
		case plain(b), b == ' ', b == '\'':
			quoted.WriteByte(b)
		case b == '"', b == '\\':
			quoted.WriteString(`\` + string(b))
		default:
			fmt.Fprintf(&quoted, `\x%02x`, b)
		}
		needed = needed || !plain(b)
	}
	if !needed {
		return argument
	}
	return `"` + quoted.String() + `"`
}
