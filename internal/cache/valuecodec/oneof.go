package valuecodec

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/usercode"
)

// WarnOfOneof logs a warning if the version is the bare result of VersionOf, and the value type has a protobuf oneof.
// A oneof is an interface, so a new field inside it keeps that version.
//
// Call it only for a cache with a loader, because the remedy is a new version, which starts empty.
func (c *Codec) WarnOfOneof() {
	if c.Unused || len(c.Version) != typeVersionLength {
		return
	}
	messages := messagesWithOneof(c.Type)
	if len(messages) == 0 || c.Version != VersionOf(c.Type) {
		return
	}
	c.Logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn,
		"nearcache: VersionOf cannot see inside a protobuf oneof: "+
			`append a number such as "/1" to Config.Version, and raise it after each change there`,
		slog.String("cache", c.Keys.Cache), slog.String("type", slices.Min(messages)))
}

// messagesWithOneof returns the names of the messages in a type that have a oneof. It leaves out protobuf's own types,
// such as Struct, which never change.
func messagesWithOneof(t reflect.Type) (names []string) {
	isOneof := func(f reflect.StructField) bool { return f.Tag.Get("protobuf_oneof") != "" }
	parts := make(typeForms)
	parts.of(t, asGo126)
	for part := range parts {
		isWellKnown := strings.HasPrefix(part.PkgPath(), "google.golang.org/protobuf/")
		if !isWellKnown && hasField(part, isOneof) {
			names = append(names, part.String())
		}
	}
	return names
}
