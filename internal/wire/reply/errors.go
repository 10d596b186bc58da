// Package reply interprets what a Redis server says: the class of an error reply, and the replies of ROLE, HELLO and
// INFO. No other package matches the text of an error reply.
package reply

import (
	"fmt"
	"slices"
	"strings"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

// A Class is the meaning of an error reply.
type Class int

// The classes of error replies. None stands for anything else: nil, a nil reply, or a network error.
const (
	None Class = iota
	Other
	WrongType
	NoScript
	NoSuchKey
	ExecAbort
	Unblocked
	TooLarge // an argument exceeds proto-max-bulk-len
	Moved
	Ask
	TryAgain
	CrossSlot
	ClusterDown
	ReadOnly
	MasterDown
	Busy
	Loading
	OutOfMemory
	DiskFailure
	NoReplicas
	MaxClients
	BadCredentials
	CommandDenied // the ACL denies the command
	KeyDenied     // the ACL denies a key or a channel
	ScriptDenied  // the ACL denies a command inside a script
	ProtectedMode
	NoProtocol
	UnknownCommand // or subcommand
	BadDatabase
	NoDatabases
	BadClientName
)

var byCode = map[string]Class{
	"WRONGTYPE": WrongType, "NOSCRIPT": NoScript, "EXECABORT": ExecAbort, "UNBLOCKED": Unblocked,
	"MOVED": Moved, "ASK": Ask, "TRYAGAIN": TryAgain, "CROSSSLOT": CrossSlot, "CLUSTERDOWN": ClusterDown,
	"READONLY": ReadOnly, "MASTERDOWN": MasterDown, "BUSY": Busy, "LOADING": Loading,
	"OOM": OutOfMemory, "MISCONF": DiskFailure, "NOREPLICAS": NoReplicas,
	"WRONGPASS": BadCredentials, "NOAUTH": BadCredentials, "NOPERM": CommandDenied, "DENIED": ProtectedMode, "NOPROTO": NoProtocol,
}

// byPhrase classifies replies that have only the generic code ERR. The phrases are in lower case.
var byPhrase = []struct {
	phrase string
	class  Class
}{
	{"unknown command", UnknownCommand}, {"unknown subcommand", UnknownCommand}, {"unsupported command", UnknownCommand},
	{"can't run this command", ScriptDenied}, {"acl failure", ScriptDenied}, {"can't access at least one of the keys", KeyDenied},
	{"max number of clients", MaxClients}, {"no such key", NoSuchKey}, {"invalid bulk length", TooLarge},
	{"db index", BadDatabase}, {"select is not allowed", NoDatabases}, {"client names cannot", BadClientName},
}

// A HandshakeError is an error reply to the first commands of a connection, which package dial reads itself, before
// rueidis gets the connection.
type HandshakeError string

func (e HandshakeError) Error() string { return string(e) }

// goRedisError is implemented by the error replies of go-redis, and by its nil reply.
type goRedisError interface {
	error
	RedisError()
}

const goRedisNil = "redis: nil"

// commandError returns the reply to a command that err wraps, if that reply is an error.
func commandError(err error) (text string, ok bool) {
	if e, ok := secret.AsType[*rueidis.RedisError](err); ok && !e.IsNil() {
		return e.Error(), true
	}
	if e, ok := secret.AsType[goRedisError](err); ok && e.Error() != goRedisNil {
		return e.Error(), true
	}
	return "", false
}

// Text returns the error reply that err wraps, without "ERR ". The text is not redacted: pass it to secret.Keeper.Clean
// before any output.
func Text(err error) (text string, ok bool) {
	if text, ok = commandError(err); !ok {
		var e HandshakeError
		e, ok = secret.AsType[HandshakeError](err)
		text = string(e)
	}
	return strings.TrimPrefix(text, "ERR "), ok
}

// Classify returns the class of the error reply that err wraps. Redaction does not change the class.
func Classify(err error) Class {
	text, ok := Text(err)
	if !ok {
		return None
	}
	text = secret.WithoutArguments(text) // a quoted value may look like an error code
	code, _, _ := strings.Cut(text, " ")
	class, known := byCode[code]
	// Redis 6.2 wraps the error of a command in that of its script.
	if _, inner, nested := strings.Cut(text, ": -"); nested && !known {
		code, _, _ = strings.Cut(inner, " ")
		class, known = byCode[code]
	}
	if !known {
		class = classifyPhrase(strings.ToLower(text))
	}
	if (class == CommandDenied || class == ScriptDenied) && strings.Contains(text, "permissions to access") {
		return KeyDenied
	}
	return class
}

func classifyPhrase(text string) Class {
	for _, known := range byPhrase {
		if strings.Contains(text, known.phrase) {
			return known.class
		}
	}
	return Other
}

// Is reports whether err has one of the classes.
func Is(err error, classes ...Class) bool { return slices.Contains(classes, Classify(err)) }

// IsAbout reports whether err has the class and quotes the name of a command, which must be in lower case.
func IsAbout(err error, class Class, command string) bool {
	text, _ := Text(err)
	text = strings.ReplaceAll(strings.ToLower(text), "`", "'") // Redis 6.2 uses both quotes
	return Is(err, class) && strings.Contains(text, "'"+command+"'")
}

// IsDenied reports whether the ACL has denied a command, a key or a channel.
func IsDenied(err error) bool { return Is(err, CommandDenied, KeyDenied, ScriptDenied) }

// IsBusy reports whether the server cannot answer yet, because it runs a script or loads its data.
func IsBusy(err error) bool { return Is(err, Busy, Loading) }

// IsFromReplica reports whether a replica has refused a write, or a read while it has no primary. The command was not
// executed.
func IsFromReplica(err error) bool { return Is(err, ReadOnly, MasterDown) }

// IsError reports whether the server has received a command and replied with an error.
func IsError(err error) bool {
	_, ok := commandError(err)
	return ok
}

// IsRefusal reports whether the server has refused a command with an error reply, for a reason other than being busy.
func IsRefusal(err error) bool { return IsError(err) && !IsBusy(err) }

// IsNetworkError reports whether a command got no reply. That includes a connection that the server has refused.
func IsNetworkError(err error) bool { return err != nil && !rueidis.IsRedisNil(err) && !IsError(err) }

// LacksPassword reports whether the server requires a password, and the client has sent none.
func LacksPassword(err error) bool {
	text, _ := Text(err)
	return strings.HasPrefix(text, "NOAUTH")
}

// Shorten returns err with a short text in place of Redis's long reply to a HELLO without a password. The result wraps
// err.
func Shorten(err error) error {
	if text, _ := Text(err); strings.HasPrefix(text, "NOAUTH HELLO") {
		return fmt.Errorf("%.0w%s", err, strings.ReplaceAll(err.Error(), text, "NOAUTH the server requires a password"))
	}
	return err
}

// FirstError returns the first error that is not a nil reply.
func FirstError(errs ...error) error {
	for _, err := range errs {
		if err != nil && !rueidis.IsRedisNil(err) {
			return err
		}
	}
	return nil
}
