package valuecodec

import (
	"encoding/json"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// A spelling says how the description of a type shows the standard library, which changes between versions of Go.
type spelling uint8

const (
	asGo126 spelling = iota // VersionOf uses it with every compiler
	asGo127                 // earlier releases have used it if Go 1.27 built them
)

// movedTypes have become aliases in Go 1.27. Each has its name as a type argument, by spelling.
var movedTypes = [][2]string{
	{"encoding/json.RawMessage", "encoding/json/jsontext.Value"},
	{"encoding/json.Marshaler", "encoding/json/v2.Marshaler"},
	{"encoding/json.Unmarshaler", "encoding/json/v2.Unmarshaler"},
}

// addedFields are the exported fields that structs of the standard library have gained in Go 1.27.
var addedFields = map[string][]string{
	"crypto/tls.ConnectionState":       {"LocalCertificate"},
	"crypto/tls.QUICConfig":            {"ClientHelloInfoConn"},
	"crypto/x509.Certificate":          {"RawSignatureAlgorithm"},
	"crypto/x509.CertificateRequest":   {"RawSignatureAlgorithm"},
	"crypto/x509.RevocationList":       {"RawSignatureAlgorithm"},
	"encoding/json.UnmarshalTypeError": {"Err"},
	"net/http.Server":                  {"MaxHeaderValueCount", "DisableClientPriority"},
}

func addedFieldsOf(t reflect.Type) []string { return addedFields[t.PkgPath()+"."+t.Name()] }

func (s spelling) hasField(t reflect.Type, name string) bool {
	return s == asGo127 || !slices.Contains(addedFieldsOf(t), name)
}

// qualifiedName matches a type's name with its whole import path. An embedded json.RawMessage has a prefix in Go 1.27.
var qualifiedName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(RawMessage = )?(\*?)(\w[\w./~%-]*)`)
})

// name returns what t.String returns in that version of Go.
func (s spelling) name(t reflect.Type) string {
	if t == reflect.TypeFor[json.RawMessage]() {
		return [...]string{asGo126: "json.RawMessage", asGo127: "jsontext.Value"}[s]
	}
	if !strings.Contains(t.String(), "encoding/json") {
		return t.String()
	}
	return qualifiedName().ReplaceAllStringFunc(t.String(), func(match string) string {
		parts := qualifiedName().FindStringSubmatch(match)
		pointer, name := parts[2], parts[3]
		for _, moved := range movedTypes {
			if name != moved[s] && slices.Contains(moved[:], name) {
				return pointer + moved[s]
			}
		}
		return match
	})
}

func changedInGo127(t reflect.Type) bool {
	return asGo126.name(t) != asGo127.name(t) || addedFieldsOf(t) != nil
}

// go127Versions maps a result of VersionOf to that of an earlier release with Go 1.27, where the two differ.
var go127Versions sync.Map

// inGo127 returns the Config.Version that an earlier release with Go 1.27 had in place of version.
// A version may contain several results of VersionOf, and text of the user's.
func inGo127(version string) string {
	for start := 0; start+typeVersionLength <= len(version); start++ {
		end := start + typeVersionLength
		if other, ok := go127Versions.Load(version[start:end]); ok {
			return version[:start] + other.(string) + inGo127(version[end:])
		}
	}
	return version
}
