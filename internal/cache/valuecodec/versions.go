package valuecodec

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/go-nearcache/nearcache/internal/errs"
)

// versionsMark begins a Redis value that holds an item in several versions, one for each Config.Version that has loaded
// or written it. All versions share one key, so that a write, a deletion or a tag reaches them all. The mark is
// followed by each version's name and data, each preceded by its length as a uvarint.
//
// The mark deliberately differs from l2.ReservedPrefix. Nodes that do not know versions must treat it as an ordinary
// value, which they replace.
const versionsMark = "\x00nearcache:versions\x00"

const mostVersions = 8 // the most versions under one key; a rollout needs two

// MaxVersionLength is the limit of Config.Version, in bytes.
const MaxVersionLength = 64

// ErrOtherVersion wraps ErrNotFound, for an item that Redis holds only for other values of Config.Version.
var ErrOtherVersion = fmt.Errorf("%w", errs.ErrNotFound)

type versioned struct {
	name string
	data []byte
}

// versionsOf splits a Redis value into its versions. A value without versionsMark has the single version "".
func versionsOf(data []byte) ([]versioned, error) {
	if !isVersioned(data) {
		return []versioned{{"", data}}, nil
	}
	var all []versioned
	next := data[len(versionsMark):]
	field := func() (field []byte, ok bool) {
		n, size := binary.Uvarint(next)
		if size <= 0 || n > uint64(len(next)-size) {
			return nil, false
		}
		field, next = next[size:size+int(n):size+int(n)], next[size+int(n):]
		return field, true
	}
	for len(next) > 0 {
		name, ok := field()
		data, complete := field()
		if !ok || !complete {
			return nil, errors.New("nearcache: the versions of an item are cut off")
		}
		all = append(all, versioned{string(name), data})
	}
	return all, nil
}

// ofVersion returns the data of one version, or ErrOtherVersion if there is none. It also accepts the name that an
// earlier release, built with Go 1.27, gave to the same version.
func ofVersion(data []byte, version string) ([]byte, error) {
	if version == "" && !isVersioned(data) {
		return data, nil
	}
	all, err := versionsOf(data)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(v versioned) bool { return v.name == version })
	if i < 0 {
		other := inGo127(version)
		i = slices.IndexFunc(all, func(v versioned) bool { return v.name == other })
	}
	if i < 0 {
		return nil, fmt.Errorf("%w in the version %q: another one is stored", ErrOtherVersion, version)
	}
	return all[i].data, nil
}

// besidePlain returns a version name that is derived from a type. A cache without Config.Version stores its value under
// that name while the key holds an unversioned value of another type.
func besidePlain(t reflect.Type) string { return "\x00" + VersionOf(t) }

func isVersioned(data []byte) bool { return bytes.HasPrefix(data, []byte(versionsMark)) }

// withVersion returns the Redis value that holds data as the given version, together with the other versions in old.
func withVersion(old, data []byte, version string) []byte {
	all := []versioned{{version, data}}
	if old != nil {
		others, _ := versionsOf(old)
		others = slices.DeleteFunc(others, func(v versioned) bool { return v.name == version })
		all = append(all, others[:min(len(others), mostVersions-1)]...)
	}
	if len(all) == 1 && version == "" {
		return data
	}
	size := len(versionsMark)
	for _, v := range all {
		size += 2*binary.MaxVarintLen32 + len(v.name) + len(v.data)
	}
	if size > MaxBytes && len(all) > 1 {
		return withVersion(nil, data, version)
	}
	stored := append(make([]byte, 0, size), versionsMark...)
	for _, v := range all {
		stored = append(binary.AppendUvarint(stored, uint64(len(v.name))), v.name...)
		stored = append(binary.AppendUvarint(stored, uint64(len(v.data))), v.data...)
	}
	return stored
}

// MaxBytes is the longest key or value that Redis accepts.
const MaxBytes = 512 << 20
