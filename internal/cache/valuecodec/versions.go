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

// versionsMark begins what Redis holds of an item for caches with a Config.Version: the item in the form of each version that has loaded or
// written it. All are under one key, so that a write, a deletion and a tag reach all of them. After the mark come, for each version, its name and
// its data, each after its length. It is no ReservedPrefix: nodes that know no versions must take this for a value, which they replace.
const versionsMark = "\x00nearcache:versions\x00"

const mostVersions = 8 // under one key; a rollout has two

// MaxVersionLength is the limit of Config.Version, in bytes.
const MaxVersionLength = 64

// ErrOtherVersion is the ErrNotFound of an item that Redis holds only in other versions.
var ErrOtherVersion = fmt.Errorf("%w", errs.ErrNotFound)

type versioned struct {
	name string
	data []byte
}

// versionsOf reads what Redis holds. Plain data is that of the version "".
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

// ofVersion returns the data of one version, or an ErrOtherVersion if there is none.
// It falls back on the name that an earlier release gave the same version with Go 1.27.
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

// besidePlain is the version under which a cache without one keeps its values while Redis holds the plain values of another type.
func besidePlain(t reflect.Type) string { return "\x00" + VersionOf(t) }

func isVersioned(data []byte) bool { return bytes.HasPrefix(data, []byte(versionsMark)) }

// withVersion returns the form in which data of a version is stored, beside the other versions that old holds.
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
