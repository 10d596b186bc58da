package valuecodec

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

// versionsMark begins a Redis value that holds an item in several versions, one for each Config.Version that has loaded
// or written it. All versions share one key, so that a write, a deletion or a tag reaches them all. The mark is
// followed by each version's name and data, each preceded by its length as a uvarint. If the next name is the same,
// its data are the version's stamp. Earlier releases read only the first data of a name, and replace all of them.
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
	name  string
	data  []byte
	stamp []byte // nil if the data have none, or contain it
}

// versionsOf splits a Redis value into its versions. A value without versionsMark has the single version "".
func versionsOf(data []byte) ([]versioned, error) {
	if !isVersioned(data) {
		return []versioned{{data: data}}, nil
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
		if last := len(all) - 1; last >= 0 && all[last].name == string(name) {
			all[last].stamp = data
		} else {
			all = append(all, versioned{name: string(name), data: data})
		}
	}
	return all, nil
}

// named returns one version. It also accepts the name that an earlier release, built with Go 1.27, gave to it.
func named(all []versioned, name string) (_ versioned, found bool) {
	i := slices.IndexFunc(all, func(v versioned) bool { return v.name == name })
	if i < 0 {
		other := inGo127(name)
		i = slices.IndexFunc(all, func(v versioned) bool { return v.name == other })
	}
	if i < 0 {
		return versioned{}, false
	}
	return all[i], true
}

func isVersioned(data []byte) bool { return bytes.HasPrefix(data, []byte(versionsMark)) }

// withVersion returns the Redis value that holds one version, together with the other versions in old. shared reports
// whether there are others.
func withVersion(old []byte, own versioned) (stored []byte, shared bool) {
	all := []versioned{own}
	if old != nil {
		others, _ := versionsOf(old)
		others = slices.DeleteFunc(others, func(v versioned) bool { return v.name == own.name })
		all = append(all, others[:min(len(others), mostVersions-1)]...)
	}
	if len(all) == 1 && own.name == "" && own.stamp == nil {
		return own.data, false
	}
	size := len(versionsMark)
	for _, v := range all {
		size += 2*(2*binary.MaxVarintLen32+len(v.name)) + len(v.data) + len(v.stamp)
	}
	if size > MaxBytes && len(all) > 1 {
		return withVersion(nil, own)
	}
	stored = append(make([]byte, 0, size), versionsMark...)
	for _, v := range all {
		stored = appendEntry(stored, v.name, v.data)
		if v.stamp != nil {
			stored = appendEntry(stored, v.name, v.stamp)
		}
	}
	return stored, len(all) > 1
}

func appendEntry(stored []byte, name string, data []byte) []byte {
	stored = append(binary.AppendUvarint(stored, uint64(len(name))), name...)
	return append(binary.AppendUvarint(stored, uint64(len(data))), data...)
}

// MaxBytes is the longest key or value that Redis accepts.
const MaxBytes = 512 << 20
