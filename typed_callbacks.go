package nearcache

import (
	"fmt"
	"reflect"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/valuecodec"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

func codecOf(c erasedConfig, keys keycodec.Space, options Options) *valuecodec.Codec {
	return &valuecodec.Codec{
		Keys:       keys,
		Type:       c.valueType,
		Version:    c.Version,
		MaxBytes:   c.MaxValueBytes,
		Logger:     options.Logger,
		Marshal:    safeConvert("Encode", c.Codec.Encode),
		Unmarshal:  c.decoder(),
		JSON:       c.unwrapJSON,
		Default:    c.isJSON,
		Borrows:    c.unwrapJSON == nil && c.valueType.Kind() != reflect.String,
		Unused:     !options.encodes(),
		CompareAll: options.Testing.CompareValues,
	}
}

// decoder returns a Decode that does not panic, and whose error also matches ErrNotFound if it matches Config.NotFound.
func (c erasedConfig) decoder() func([]byte) (erased.Value, error) {
	decode := safeConvert("Decode", c.Codec.Decode)
	if c.NotFound == nil {
		return decode
	}
	absence := absenceOf(c.NotFound)
	return func(data []byte) (erased.Value, error) {
		value, err := decode(data)
		return value, absence.withErrNotFound(err)
	}
}

func safeConvert[From, To any](name string, convert func(From) (To, error)) func(From) (To, error) {
	return func(from From) (to To, err error) {
		defer func() {
			if r := recover(); r != nil {
				err = fmt.Errorf("nearcache: the codec's %s panicked: %v", name, r)
			}
		}()
		to, err = convert(from)
		return to, safeError(err)
	}
}

// expiryOf is not a method, or the user's package would compile the types inside a member: see typedCore.
func expiryOf(c erasedConfig, m *member) *expiry.Policy {
	return &expiry.Policy{
		TTL:                  c.TTL,
		LocalTTL:             c.LocalTTL,
		NegativeTTL:          c.NegativeTTL,
		StaleWhileRevalidate: c.StaleWhileRevalidate,
		Jitter:               c.Jitter,
		RefreshAhead:         c.RefreshAhead,
		Entry:                safeEntry(m, c.Entry),
	}
}

// safeEntry adapts Config.Entry, or returns nil without one. The adapter also warns of a TTL without a unit.
func safeEntry(
	m *member, entry func(string, erased.Value) EntryOptions,
) func(string, erased.Value) (expiry.Entry, error) {
	if entry == nil {
		return nil
	}
	return func(key string, value erased.Value) (e expiry.Entry, err error) {
		defer func() {
			if r := recover(); r != nil {
				err = panicked("Config.Entry", usercode.Caught(r))
			}
		}()
		key = m.Keys.User(key)
		options := entry(key, value)
		isSuspect := (lacksUnit(options.TTL) || lacksUnit(options.LocalTTL)) && m.MayWarn(readthrough.UnitlessTTL)
		// A value may really be in its last millisecond. A second call then returns another TTL.
		if isSuspect && entry(key, value) == options {
			m.WarnOnce(readthrough.UnitlessTTL, "nearcache: Config.Entry returns a TTL below 1 ms, "+
				"so the item is not cached: give the duration a unit, as in For(300 * time.Second)")
		}
		return expiry.Entry(options), nil
	}
}

// lacksUnit reports whether a TTL looks like a bare number, such as 300. One nanosecond or microsecond does not count,
// because programs use it for "no time left", where 0 would mean the default.
func lacksUnit(ttl time.Duration) bool {
	return ttl > time.Nanosecond && ttl < expiry.MinTTL && ttl != time.Microsecond
}
