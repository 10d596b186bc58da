package recipes

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
)

// This file has two ways to drop all sessions of a user, although a request brings only a token. Take SessionLists
// unless users have many sessions. In both, an index finds the token's owner, and only the token's Hash (see
// apikeys.go) reaches Redis.
//
// Call Drop and DropAll after your commit, and repeat them after any error. A revocation holds only once they have
// returned nil: after ErrPending, other nodes can accept the session again when Redis returns. DeferInvalidations would
// hide that error. Leave FailSafe and ServeStale off, because they could serve a revoked session.

// A Session is the row of a login. Compare Expires with the clock in each request.
type Session struct {
	SessionKey
	Expires time.Time
}

// A SessionKey names a session together with its owner.
type SessionKey struct{ User, TokenHash string }

// A SessionTable is the source. Owner and Session return nearcache.ErrNotFound for a missing row.
type SessionTable interface {
	Owner(ctx context.Context, tokenHash string) (user string, err error)

	// SessionsOf is for SessionLists. It returns an empty slice for a user without sessions.
	SessionsOf(ctx context.Context, user string) ([]Session, error)

	// Session is for TaggedSessions. Its query must name the owner: "WHERE user_id = $1 AND token_hash = $2".
	// Otherwise a session that has moved stays under its previous owner's tag, and outlives its revocation.
	Session(ctx context.Context, key SessionKey) (Session, error)
}

// SessionLists caches all sessions of a user as one item, so a change of one session reloads them all.
type SessionLists struct {
	byUser  *nearcache.Cache[[]Session]
	byToken *nearcache.Index[string, []Session]
}

// NewSessionLists makes the cache and its index.
func NewSessionLists(client *nearcache.Client, table SessionTable) (*SessionLists, error) {
	byUser, err := nearcache.New(client, nearcache.Config[[]Session]{
		Prefix: "sessions:", Load: table.SessionsOf, MaxConcurrentLoads: 10,
	})
	if err != nil {
		return nil, err
	}
	byToken, err := nearcache.NewIndex(client, byUser, nearcache.IndexConfig[string, string, []Session]{
		Prefix: "sessions-by-token:",
		Find: func(ctx context.Context, hash string) (string, string, error) {
			user, err := table.Owner(ctx, hash)
			return user, hash, err
		},
		Keys: func(sessions []Session) []string {
			hashes := make([]string, len(sessions))
			for i, session := range sessions {
				hashes[i] = session.TokenHash
			}
			return hashes
		},
	})
	if err != nil {
		return nil, err
	}
	return &SessionLists{byUser, byToken}, nil
}

// Get returns the session of a token, or nearcache.ErrNotFound.
func (s *SessionLists) Get(ctx context.Context, token string) (Session, error) {
	hash := Hash(token)
	sessions, err := s.byToken.Get(ctx, hash)
	if err != nil {
		return Session{}, err
	}
	i := slices.IndexFunc(sessions, func(session Session) bool { return session.TokenHash == hash })
	if i < 0 { // the index ignores case and outer spaces
		return Session{}, errors.New("a session's TokenHash differs from Hash: store it in lower case, without padding")
	}
	return sessions[i], nil
}

// Drop must follow each insert, change or deletion of one session. If the session has moved, call it for both owners.
func (s *SessionLists) Drop(ctx context.Context, key SessionKey) error {
	return s.DropAll(ctx, key.User)
}

// DropAll invalidates all sessions of a user.
func (s *SessionLists) DropAll(ctx context.Context, user string) error {
	return s.byUser.Invalidate(ctx, user)
}

// TaggedSessions caches each session by itself, with its owner as a tag. It sets no NegativeTTL, so a session that is
// new to a user needs no invalidation under that user.
//
// A release that caches sessions by their token alone misses these invalidations, and this one misses its. While both
// run, let each invalidate both caches.
type TaggedSessions struct {
	byKey   *nearcache.TaggedOf[SessionKey, Session]
	byToken *nearcache.Index[string, Session]
}

// NewTaggedSessions makes the cache and its index.
func NewTaggedSessions(client *nearcache.Client, table SessionTable) (*TaggedSessions, error) {
	byKey, err := nearcache.NewTagged(client, nearcache.ConfigOf[SessionKey, Session]{
		Prefix: "session:", Load: table.Session, MaxConcurrentLoads: 10,
	}, func(key SessionKey) []string { return []string{"user:" + key.User} })
	if err != nil {
		return nil, err
	}
	byToken, err := nearcache.NewIndex(client, byKey.CacheOf, nearcache.IndexConfig[string, SessionKey, Session]{
		Prefix: "session-by-token:",
		Find: func(ctx context.Context, hash string) (SessionKey, string, error) {
			user, err := table.Owner(ctx, hash)
			return SessionKey{user, hash}, hash, err
		},
		Keys: func(session Session) []string { return []string{session.TokenHash} },
	})
	if err != nil {
		return nil, err
	}
	return &TaggedSessions{byKey, byToken}, nil
}

// Get returns the session of a token, or nearcache.ErrNotFound.
func (s *TaggedSessions) Get(ctx context.Context, token string) (Session, error) {
	return s.byToken.Get(ctx, Hash(token))
}

// Drop must follow each change or deletion of one session. If the session has moved, pass its previous owner.
// The index's Invalidate is no substitute, because it leaves the item.
func (s *TaggedSessions) Drop(ctx context.Context, key SessionKey) error {
	return s.byKey.Invalidate(ctx, key)
}

// DropAll invalidates all sessions of a user.
func (s *TaggedSessions) DropAll(ctx context.Context, user string) error {
	return s.byKey.InvalidateTag(ctx, "user:"+user)
}
