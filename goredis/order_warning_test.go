package goredis_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// An orderedRequest is a request that orders the read after it.
type orderedRequest struct {
	*testing.T
	id           string
	rdb, sibling *redis.Client
	chat         *redis.PubSub
}

// logOfRequests returns the log of a client that reads after each call of send. A few requests also pop a job.
func logOfRequests(t *testing.T, unordered []string, send func(orderedRequest) error) string {
	var logs strings.Builder
	logger := slog.New(slog.NewTextHandler(&logs, nil))
	server := redistest.Start(t, redistest.Config{})
	r := orderedRequest{T: t, rdb: plainClient(t, server), sibling: plainClient(t, server)}
	near := attachWith(t, r.rdb, nearcache.Options{UnorderedPrefixes: unordered, Logger: logger})
	attachWith(t, r.sibling, nearcache.Options{UnorderedPrefixes: unordered})
	r.chat = r.rdb.PSubscribe(t.Context(), "chat:*")
	defer r.chat.Close()
	receive(t, r.chat)
	read := func() { check(t, r.rdb.Get(t.Context(), "test:k").Err(), redis.Nil) }
	untilHit(t, near, read)
	for i := range 400 {
		if i%32 == 0 {
			check(t, r.rdb.LPop(t.Context(), "jobs:1").Err(), redis.Nil)
		}
		r.id = fmt.Sprint("secret", i)
		check(t, send(r))
		read()
	}
	check(t, near.Close(t.Context())) // nothing writes to the log afterwards
	return strings.ReplaceAll(logs.String(), `"`, "")
}

func TestOrderingWarningNamesItsCause(t *testing.T) {
	for name, c := range map[string]struct {
		command  string
		prefixes []string
		send     func(orderedRequest) error
	}{
		"transaction": {"EXEC", []string{"access:", "refresh:"}, func(r orderedRequest) error {
			tx := r.rdb.TxPipeline()
			tx.Set(r.Context(), "access:"+r.id, "secret:value", 0)
			tx.Set(r.Context(), "refresh:"+r.id, "secret:value", 0)
			_, err := tx.Exec(r.Context())
			return err
		}},
		"script": {"EVAL", []string{"rate:"}, func(r orderedRequest) error {
			return r.rdb.Eval(r.Context(), "return 1", []string{"rate:" + r.id}).Err()
		}},
		"message": {"message", []string{"chat:"}, func(r orderedRequest) error {
			defer receive(r, r.chat)
			return r.rdb.Publish(r.Context(), "chat:"+r.id, "").Err()
		}},
		"another client": {"SETNX", []string{"lock:"}, func(r orderedRequest) error {
			return r.sibling.Do(r.Context(), "setnx", "lock:"+r.id, 1).Err()
		}},
		"ID as prefix": {"SETNX", nil, func(r orderedRequest) error {
			return r.rdb.Do(r.Context(), "setnx", r.id+":lock", 1).Err()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			log := logOfRequests(t, nil, c.send)
			want := fmt.Sprintf("commands=[%s] prefixes=%v", c.command, c.prefixes)
			if strings.Count(log, want) != 1 || strings.Contains(log, "secret") {
				t.Errorf("want %s once, and no key, in the log:\n%s", want, log)
			}
			if c.prefixes != nil && strings.Contains(logOfRequests(t, c.prefixes, c.send), "ordering takes most hits") {
				t.Error("the warning stays with the prefixes that it names")
			}
		})
	}
}
