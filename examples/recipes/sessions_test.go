package recipes

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

const adaPhone, adaLaptop, gracePhone = "token-of-a-phone", "token-of-a-laptop", "token-of-another-phone"

type sessionRows struct {
	mu      sync.Mutex
	owners  map[string]string // by the token's hash
	queries int
	delay   time.Duration // of a load, after it has read its rows
}

func (r *sessionRows) query() (owners map[string]string, delay time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.queries++
	return maps.Clone(r.owners), r.delay
}

func (r *sessionRows) commit(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

func (r *sessionRows) Owner(_ context.Context, hash string) (string, error) {
	if owners, _ := r.query(); owners[hash] != "" {
		return owners[hash], nil
	}
	return "", nearcache.ErrNotFound
}

func (r *sessionRows) SessionsOf(_ context.Context, user string) ([]Session, error) {
	owners, delay := r.query()
	time.Sleep(delay)
	sessions := []Session{}
	for hash, owner := range owners {
		if owner == user {
			sessions = append(sessions, Session{SessionKey: SessionKey{owner, hash}})
		}
	}
	return sessions, nil
}

func (r *sessionRows) Session(_ context.Context, key SessionKey) (Session, error) {
	owners, delay := r.query()
	time.Sleep(delay)
	if owners[key.TokenHash] != key.User {
		return Session{}, nearcache.ErrNotFound
	}
	return Session{SessionKey: SessionKey{owners[key.TokenHash], key.TokenHash}}, nil
}

type sessionCache interface {
	Get(ctx context.Context, token string) (Session, error)
	Drop(ctx context.Context, key SessionKey) error
	DropAll(ctx context.Context, user string) error
}

// A sessionFleet is two nodes on one table and one Redis.
type sessionFleet struct {
	*testing.T
	rows           *sessionRows
	redis          *nearcachetest.Redis
	writer, reader sessionCache
}

func inBothWays(t *testing.T, test func(sessionFleet)) {
	for name, open := range map[string]func(*nearcache.Client, SessionTable) (sessionCache, error){
		"lists": func(c *nearcache.Client, rows SessionTable) (sessionCache, error) { return NewSessionLists(c, rows) },
		"tags":  func(c *nearcache.Client, rows SessionTable) (sessionCache, error) { return NewTaggedSessions(c, rows) },
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				owners := map[string]string{Hash(adaPhone): "ada", Hash(adaLaptop): "ada", Hash(gracePhone): "grace"}
				f := sessionFleet{T: t, rows: &sessionRows{owners: owners}, redis: nearcachetest.NewRedis(t)}
				for _, node := range []*sessionCache{&f.writer, &f.reader} {
					cache, err := open(f.redis.NewClient(t, nearcache.Options{}), f.rows)
					check(t, err)
					*node = cache
				}
				test(f)
			})
		})
	}
}

// wantOwner reads a token on both nodes, once the staleness bound has passed. The owner "" means no session.
func (f sessionFleet) wantOwner(token, owner string) {
	f.Helper()
	time.Sleep(time.Second + time.Millisecond)
	for _, node := range []sessionCache{f.reader, f.writer} {
		session, err := node.Get(f.Context(), token)
		if !errors.Is(err, nearcache.ErrNotFound) {
			check(f.T, err)
		}
		if session.User != owner || owner != "" && session.TokenHash != Hash(token) {
			f.Fatalf("%s has the session %+v, want its own, with the owner %q", token, session, owner)
		}
	}
}

func (f sessionFleet) wantCached(token, owner string) {
	f.Helper()
	before := f.rows.queries
	f.wantOwner(token, owner)
	if n := f.rows.queries - before; n > 0 {
		f.Errorf("%s took %d queries, want none", token, n)
	}
}

func (f sessionFleet) revokeAll(user string) {
	f.rows.commit(func() { maps.DeleteFunc(f.rows.owners, func(_, owner string) bool { return owner == user }) })
	check(f.T, f.writer.DropAll(f.Context(), user))
}

func TestAllSessionsOfOneUserAreDropped(t *testing.T) {
	inBothWays(t, func(f sessionFleet) {
		f.wantOwner(adaPhone, "ada")
		f.wantOwner(adaLaptop, "ada")
		f.wantOwner(gracePhone, "grace")
		f.revokeAll("ada")
		f.wantOwner(adaPhone, "")
		f.wantOwner(adaLaptop, "")
		f.wantCached(gracePhone, "grace")
	})
}

func TestOneSessionIsAddedAndDropped(t *testing.T) {
	inBothWays(t, func(f sessionFleet) {
		const tablet = "token-of-a-tablet"
		f.wantOwner(adaPhone, "ada")
		f.wantOwner(tablet, "")
		f.rows.commit(func() { f.rows.owners[Hash(tablet)] = "ada" })
		check(f.T, f.writer.Drop(f.Context(), SessionKey{"ada", Hash(tablet)}))
		f.wantOwner(tablet, "ada")
		f.wantCached(tablet, "ada")

		f.rows.commit(func() { delete(f.rows.owners, Hash(tablet)) })
		check(f.T, f.writer.Drop(f.Context(), SessionKey{"ada", Hash(tablet)}))
		f.wantOwner(tablet, "")
		f.wantOwner(adaPhone, "ada")
	})
}

func TestSessionIsRevokedDuringItsLoad(t *testing.T) {
	inBothWays(t, func(f sessionFleet) {
		f.rows.delay = 300 * time.Millisecond
		var read sync.WaitGroup
		// This read overlaps the revocation, so either answer is right.
		read.Go(func() { _, _ = f.reader.Get(f.Context(), adaPhone) })
		synctest.Wait()
		if f.rows.queries != 2 {
			f.Fatalf("the read has made %d queries, want that of the owner and that of the load", f.rows.queries)
		}
		f.revokeAll("ada")
		read.Wait()
		f.wantOwner(adaPhone, "")
	})
}

func TestMovedSessionIsDroppedWithItsNewOwner(t *testing.T) {
	inBothWays(t, func(f sessionFleet) {
		f.wantOwner(adaPhone, "ada")
		f.wantOwner(gracePhone, "grace")
		f.rows.commit(func() { f.rows.owners[Hash(adaPhone)] = "grace" })
		check(f.T, f.writer.Drop(f.Context(), SessionKey{"ada", Hash(adaPhone)}))
		check(f.T, f.writer.Drop(f.Context(), SessionKey{"grace", Hash(adaPhone)}))
		f.wantOwner(adaPhone, "grace")
		f.wantCached(adaPhone, "grace")

		f.revokeAll("grace")
		f.wantOwner(adaPhone, "")
		f.wantOwner(adaLaptop, "ada")
	})
}

func TestNoTokenReachesRedis(t *testing.T) {
	inBothWays(t, func(f sessionFleet) {
		f.wantOwner(adaPhone, "ada")
		f.wantOwner("token-of-nobody", "")
		plain, err := rueidis.NewClient(f.redis.Option())
		check(f.T, err)
		defer plain.Close()
		scan, err := plain.Do(f.Context(), plain.B().Scan().Cursor(0).Count(1000).Build()).AsScanEntry()
		check(f.T, err)
		var stored string
		for _, key := range scan.Elements {
			value, err := plain.Do(f.Context(), plain.B().Get().Key(key).Build()).ToString()
			check(f.T, err)
			stored += key + " " + value + "\n"
		}
		if strings.Contains(stored, "token-of") || !strings.Contains(stored, Hash(adaPhone)) {
			f.Errorf("want a hash and no token, but Redis holds %q", stored)
		}
	})
}

// paddedRows is a table whose column of hashes has a fixed width.
type paddedRows struct{ *sessionRows }

func (r paddedRows) SessionsOf(ctx context.Context, user string) ([]Session, error) {
	sessions, err := r.sessionRows.SessionsOf(ctx, user)
	for i := range sessions {
		sessions[i].TokenHash += "  "
	}
	return sessions, err
}

func TestSessionListsReportAPaddedHash(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		rows := paddedRows{&sessionRows{owners: map[string]string{Hash(adaPhone): "ada"}}}
		sessions, err := NewSessionLists(nearcachetest.NewClient(t, nearcache.Options{}), rows)
		check(t, err)
		if _, err := sessions.Get(t.Context(), adaPhone); err == nil || !strings.Contains(err.Error(), "padding") {
			t.Errorf("got %v, want an error that names the padding", err)
		}
	})
}
