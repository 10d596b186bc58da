package valuecodec

import (
	"encoding/json"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// A spelling selects whose names and fields of standard library types go into a type's hash: those of Go 1.26 or of Go
// 1.27.
type spelling uint8

const (
	asGo126 spelling = iota // used by VersionOf, whichever Go version has built it
	asGo127                 // used by earlier releases of nearcache that Go 1.27 has built
	deeply                  // as asGo126, with the further parts of a deepVersion
)

// movedTypes lists the types that are aliases in Go 1.27. Each pair has the name that appears in a type argument in Go
// 1.26 and in Go 1.27.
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

// name returns what t.String returns in the Go version that s selects.
func (s spelling) name(t reflect.Type) string {
	if s == deeply {
		s = asGo126
	}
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

// go127Versions maps a result of VersionOf to the result that earlier releases computed when built with Go 1.27, where
// the two differ.
var go127Versions sync.Map

// inGo127 returns the Config.Version that an earlier release, built with Go 1.27, used in place of version. A version
// may contain several results of VersionOf, and the user's own text.
func inGo127(version string) string {
	for start := 0; start+typeVersionLength <= len(version); start++ {
		end := start + typeVersionLength
		if other, ok := go127Versions.Load(version[start:end]); ok {
			return version[:start] + other.(string) + inGo127(version[end:])
		}
	}
	return version
}
