// This file tests the two sections of docs/secrets.md about changing an encryption key.
package main

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

var (
	oldKey = bytes.Repeat([]byte("o"), 32)
	newKey = bytes.Repeat([]byte("n"), 32)
)

func codecWith[V any](key []byte) nearcache.Codec[V] {
	return must(encrypted(nearcache.JSON[V](), key))
}

func (d *database) release(redis Redis, codec nearcache.Codec[Secret], version string) release {
	return func() node {
		client := Open(d.t, OptionsFor(redis))
		config := d.config()
		config.Codec = codec
		config.Version = version
		cache := must(nearcache.New(client, config))
		return node{
			read:  func() { d.read(cache) },
			write: func() { d.write(cache) },
			stop:  func() { CloseNode(d.t, client) },
		}
	}
}

func TestNewKeyWithALoader(t *testing.T) {
	for name, old := range map[string]struct {
		codec   nearcache.Codec[Secret]
		version string
	}{
		"from another key": {codecWith[Secret](oldKey), versionWithKey(oldKey)},
		"from clear text":  {nearcache.JSON[Secret](), nearcache.VersionOf[Secret]()},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			d, redis := newDatabase(t), StartMemory(t)
			holdsOldValue := func() bool {
				return slices.ContainsFunc(storedSecrets(t, redis), func(stored string) bool {
					version := string(rune(len(old.version))) + old.version // a name follows its length
					return strings.Contains(stored, version) || strings.Contains(stored, secretText)
				})
			}
			f := startFleet(d.release(redis, old.codec, old.version))
			f.deploy(d.release(redis, codecWith[Secret](newKey), versionWithKey(newKey)))
			if most := 2 * (len(allKeys) + d.writes); d.loads > most {
				t.Errorf("%d loads, but each release loads each value once, which makes at most %d", d.loads, most)
			}
			if !holdsOldValue() {
				t.Error("Redis holds no old value before step 2")
			}
			emptyPrefix(t, redis)
			f.serve(overlap)
			if holdsOldValue() {
				t.Error("Redis still holds an old value")
			}
			d.wantStale(false)
		})
	}
}

func TestNewKeyWithTheSameVersionKeepsLoading(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		d, redis := newDatabase(t), StartMemory(t)
		version := nearcache.VersionOf[Secret]()
		f := startFleet(d.release(redis, codecWith[Secret](oldKey), version))
		f.deploy(d.release(redis, codecWith[Secret](newKey), version))
		if most := 2 * (len(allKeys) + d.writes); d.loads <= most {
			t.Errorf("%d loads, want more than %d", d.loads, most)
		}
		d.wantStale(false)
	})
}

func TestVersionHidesTheKey(t *testing.T) {
	version := versionWithKey(newKey)
	if part := newKey[:4]; strings.Contains(version, string(part)) || strings.Contains(version, hex.EncodeToString(part)) {
		t.Errorf("the version %q contains a part of the key", version)
	}
	if version == versionWithKey(oldKey) {
		t.Error("the version ignores the key")
	}
}

// A Login has no other copy than the one in Redis.
type Login struct{ User string }

const (
	loginTTL = 3 * overlap
	keptID   = "kept" // the login that the traffic keeps renewing
)

// A loginService has the releases of a fleet that changes its key, and counts the reads that miss a valid login.
type loginService struct {
	t     *testing.T
	redis Redis
	renew func(context.Context, *nearcache.Cache[Login]) error // optional

	before, step1, step2, step3 release

	mu          sync.Mutex
	validUntil  map[string]time.Time
	reads, lost int
}

func newLoginService(t *testing.T, oldCodec nearcache.Codec[Login]) *loginService {
	s := &loginService{t: t, redis: StartMemory(t), validUntil: make(map[string]time.Time)}
	newCodec := codecWith[Login](newKey)
	s.before = s.release(oldCodec, "")
	s.step1 = s.release(withFallback(oldCodec, newCodec), "")
	s.step2 = s.release(withFallback(newCodec, oldCodec), "")
	s.step3 = s.release(newCodec, "")
	return s
}

func (s *loginService) release(codec nearcache.Codec[Login], version string) release {
	return func() node {
		client := Open(s.t, OptionsFor(s.redis))
		logins := must(nearcache.New(client, nearcache.Config[Login]{
			Name: "logins", Prefix: Prefix, TTL: nearcache.DefaultTTL, Codec: codec, Version: version,
		}))
		return node{
			read:  func() { s.read(logins) },
			write: func() { s.write(logins) },
			stop:  func() { CloseNode(s.t, client) },
		}
	}
}

// write adds a login, and renews the first one if the service does that.
func (s *loginService) write(logins *nearcache.Cache[Login]) {
	id := keptID
	if n := len(s.validUntil); n > 0 { // only one write runs at a time
		id = strconv.Itoa(n)
	}
	if err := logins.Set(s.t.Context(), id, Login{User: id}, nearcache.TTL(loginTTL)); err != nil {
		s.t.Error(err)
	}
	s.extend(id)
	if s.renew == nil {
		return
	}
	if err := s.renew(s.t.Context(), logins); err != nil {
		s.t.Error(err)
	}
	s.extend(keptID)
}

func (s *loginService) extend(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.validUntil[id] = time.Now().Add(loginTTL - tick)
}

func (s *loginService) validIDs() (ids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, end := range s.validUntil {
		if time.Now().Before(end) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (s *loginService) read(logins *nearcache.Cache[Login]) {
	for _, id := range s.validIDs() {
		login, err := logins.Get(s.t.Context(), id)
		s.record(err == nil && login.User == id)
	}
}

func (s *loginService) record(found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reads++
	if !found {
		s.lost++
	}
}

func (s *loginService) wantLoss(want bool) {
	s.t.Helper()
	s.t.Logf("%d of %d reads have missed a valid login", s.lost, s.reads)
	if got := s.lost > 0; got != want {
		s.t.Errorf("a login was lost: %v, want %v", got, want)
	}
}

// rotate takes the three steps of the page.
func (s *loginService) rotate(f *fleet) {
	f.deploy(s.step1, s.step2)
	f.serve(loginTTL)
	f.deploy(s.step3)
}

func TestNewKeyWithoutALoader(t *testing.T) {
	for name, test := range map[string]struct {
		steps func(*loginService, *fleet)
		loses bool
	}{
		"as advised": {steps: (*loginService).rotate},
		"with a rollback to step 1": {steps: func(s *loginService, f *fleet) {
			f.deploy(s.step1, s.step2)
			s.rotate(f)
		}},
		"control with a new Version": {loses: true, steps: func(s *loginService, f *fleet) {
			f.deploy(s.release(codecWith[Login](newKey), versionWithKey(newKey)))
		}},
		"control with InvalidatePrefix": {loses: true, steps: func(s *loginService, f *fleet) {
			f.deploy(s.step1, s.step2)
			emptyPrefix(s.t, s.redis)
			f.serve(overlap)
		}},
		"control without step 1": {loses: true, steps: func(s *loginService, f *fleet) {
			f.deploy(s.step2)
		}},
		"control without the wait": {loses: true, steps: func(s *loginService, f *fleet) {
			f.deploy(s.step1, s.step2, s.step3)
		}},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			s := newLoginService(t, codecWith[Login](oldKey))
			test.steps(s, startFleet(s.before))
			s.wantLoss(test.loses)
		})
	}
}

func TestEncryptionOfLoginsThatWereInClear(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newLoginService(t, nearcache.JSON[Login]())
		s.rotate(startFleet(s.before))
		s.wantLoss(false)
	})
}

func TestNewKeyWithRenewedLogins(t *testing.T) {
	touch := func(ctx context.Context, logins *nearcache.Cache[Login]) error {
		return logins.Touch(ctx, keptID, nearcache.TTL(loginTTL))
	}
	update := func(ctx context.Context, logins *nearcache.Cache[Login]) error {
		keep := func(login Login, _ bool) (Login, error) { return login, nil }
		_, err := logins.Update(ctx, keptID, keep, nearcache.TTL(loginTTL))
		return err
	}
	for name, test := range map[string]struct {
		renew func(context.Context, *nearcache.Cache[Login]) error
		loses bool
	}{
		"Update":             {renew: update},
		"control with Touch": {renew: touch, loses: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			s := newLoginService(t, codecWith[Login](oldKey))
			s.renew = test.renew
			s.rotate(startFleet(s.before))
			s.wantLoss(test.loses)
		})
	}
}

func TestFallbackKeepsNotFound(t *testing.T) {
	oldCodec, newCodec := codecWith[*Login](oldKey), codecWith[*Login](newKey)
	null := must(encrypted(nearcache.String(), oldKey))
	for _, codec := range []nearcache.Codec[*Login]{withFallback(oldCodec, newCodec), withFallback(newCodec, oldCodec)} {
		if _, err := codec.Decode(must(null.Encode("null"))); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("null decodes with the error %v", err)
		}
		if _, err := codec.Decode([]byte("damaged")); err == nil || errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("a damaged value decodes with the error %v", err)
		}
	}
}
