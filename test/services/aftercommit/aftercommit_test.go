package aftercommit_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/test/services/sqltest"
)

func TestPageHasTheTestedCode(t *testing.T) {
	source, err := os.ReadFile("recipe_test.go")
	harness.Check(t, err)
	var blocks []string
	tested := regexp.MustCompile(`func (rename|inORM|moveTeam)\(`)
	for _, name := range []string{"docs/guide.md", "docs/writes.md"} {
		page, err := os.ReadFile("../../../" + name)
		harness.Check(t, err)
		for _, match := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllSubmatch(page, -1) {
			if code := string(match[1]); tested.MatchString(code) {
				blocks = append(blocks, code)
			}
		}
	}
	if len(blocks) != 3 || !strings.HasSuffix(string(source), strings.Join(blocks, "\n")) {
		t.Error("recipe_test.go must end with the guide's rename and the two blocks of docs/writes.md#gorm")
	}
}

// An eagerUser deletes its key in the hook, which is the mistake that the recipe avoids.
type eagerUser struct {
	ID   int64
	Name string
}

func (*eagerUser) TableName() string { return "users" }

func (u *eagerUser) AfterSave(tx *gorm.DB) error {
	return users.Delete(tx.Statement.Context, u.ID)
}

func TestDeleteInAfterSaveLeavesAStaleRow(t *testing.T) {
	s := start(t, sqltest.StartPostgres(t), 0)
	harness.Check(t, orm.Save(&eagerUser{1, "new"}).Error)

	row, err := load(t.Context(), 1)
	harness.Check(t, err)
	if row.Name != "new" {
		t.Fatalf("the database has %q", row.Name)
	}
	s.wantNames("old", "old", absent)
}

// renamed returns a user with the name "new".
func renamed(id uint) *User {
	return &User{Model: gorm.Model{ID: id, CreatedAt: time.Now()}, Name: "new"}
}

// saveIn renames a user in a transaction, with a nested scope.
func saveIn(tx *gorm.DB, id uint) error {
	_, err := nearcache.DeferInvalidations(tx.Statement.Context, func(ctx context.Context) error {
		return errors.Join(tx.Save(renamed(id)).Error, usersByID.Invalidate(ctx, id))
	})
	return err
}

func TestGormWrites(t *testing.T) { onEachDatabase(t, testGormWrites) }

func testGormWrites(t *testing.T, server sqltest.Server) {
	refusal := errors.New("out of stock")
	saveAndFail := func(tx *gorm.DB) error { return errors.Join(saveIn(tx, 2), refusal) }
	unchanged := []string{"old", "old", absent}
	endedWrite := func(ctx context.Context) (ended context.Context) {
		_, _ = nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
			ended = ctx
			return nil
		})
		return ended
	}

	for _, test := range []struct {
		name  string
		run   func(context.Context) error
		fails string // a part of the error
		want  []string
	}{{
		name: "Save with a generated ID",
		run:  func(ctx context.Context) error { return save(ctx, &User{Name: "new"}) },
		want: []string{"old", "old", "new"},
	}, {
		// GORM tries an update in one transaction, and inserts the row in a second one.
		name: "Save of a new row",
		run:  func(ctx context.Context) error { return save(ctx, renamed(3)) },
		want: []string{"old", "old", "new"},
	}, {
		name: "a soft deletion",
		run: func(ctx context.Context) error {
			return inORM(ctx, func(ctx context.Context, tx *gorm.DB) error {
				return errors.Join(tx.Delete(&User{}, 1).Error, usersByID.Invalidate(ctx, 1))
			})
		},
		want: []string{absent, "old", absent},
	}, {
		name: "nested scopes around a rollback to a savepoint",
		run: func(ctx context.Context) error {
			return inORM(ctx, func(_ context.Context, tx *gorm.DB) error {
				err := saveIn(tx, 1)
				_ = tx.Transaction(saveAndFail)
				return errors.Join(err, saveIn(tx, 3))
			})
		},
		want: []string{"new", "old", "new"},
	}, {
		name: "a rollback",
		run: func(ctx context.Context) error {
			return inORM(ctx, func(_ context.Context, tx *gorm.DB) error { return saveAndFail(tx) })
		},
		fails: refusal.Error(),
		want:  unchanged,
	}, {
		name: "later work with the context of an earlier write",
		run:  func(ctx context.Context) error { return save(endedWrite(ctx), renamed(1)) },
		want: []string{"new", "old", absent},
	}, {
		name: "a hook inside inORM",
		run: func(ctx context.Context) error {
			return inORM(ctx, func(_ context.Context, tx *gorm.DB) error { return tx.Save(&eagerUser{1, "new"}).Error })
		},
		want: []string{"new", "old", absent},
	}} {
		t.Run(test.name, func(t *testing.T) {
			s := start(t, server, 0)
			s.wantNames(unchanged...) // caches the old rows, also for a statement without a commit
			if err := test.run(t.Context()); test.fails == "" {
				harness.Check(t, err)
			} else {
				harness.Mentions(t, err, test.fails)
			}
			s.wantNames(test.want...)
		})
	}
}

// Between the SELECT and the UPDATE of moveTeam, a second writer takes user 2 out of the team, and adds user 3.
func TestMoveTeamChangesOnlyRowsThatItNames(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, server sqltest.Server) {
		s := start(t, server, 0)
		_, second := server.Open(t, nil)
		harness.Check(t, orm.Callback().Update().Before("gorm:update").Register("second writer", func(*gorm.DB) {
			harness.Check(t, second.Model(renamed(2)).Update("team", 9).Error)
			harness.Check(t, second.Create(renamed(3)).Error)
			harness.Check(t, s.reader.Invalidate(t.Context(), 2, 3))
		}))
		harness.Check(t, moveTeam(t.Context(), 0, 7))

		for id, want := range map[uint]int{1: 7, 2: 9, 3: 0} {
			row, err := load(t.Context(), id)
			harness.Check(t, err)
			cached, err := s.reader.Get(t.Context(), int64(id), nearcache.Fresh())
			harness.Check(t, err)
			if row.Team != want || cached.Team != want {
				t.Errorf("user %d has team %d in the database and %d in the cache, want %d", id, row.Team, cached.Team, want)
			}
		}
	})
}

// A request is cancelled while its statement waits for a row lock. MariaDB still executes that statement later.
func TestMariaDBNeedsATransaction(t *testing.T) {
	server := sqltest.StartMariaDB(t)
	for name, test := range map[string]struct {
		rename func(ctx context.Context, id int64, name string) error
		row    string
	}{
		"a transaction rolls back": {rename, "old"},
		"a bare statement leaves a stale item": {func(ctx context.Context, id int64, name string) error {
			_, err := db.ExecContext(ctx, "UPDATE users SET name = $2 WHERE id = $1", id, name)
			return errors.Join(err, client.Invalidate(context.WithoutCancel(ctx), fmt.Sprint("user:", id)))
		}, "new"},
	} {
		t.Run(name, func(t *testing.T) {
			s := start(t, server, 0)
			updating := func() (running bool) {
				const query = "SELECT count(*) FROM information_schema.processlist WHERE info LIKE 'UPDATE%'"
				harness.Check(t, db.QueryRow(query).Scan(&running))
				return running
			}
			lock := orm.Begin()
			harness.Check(t, lock.Exec("SELECT id FROM users FOR UPDATE").Error)
			ctx, cancel := context.WithCancel(t.Context())
			result := make(chan error, 1)
			go func() { result <- test.rename(ctx, 1, "new") }()
			harness.Eventually(t, "the statement waits", updating)
			cancel()
			harness.Mentions(t, <-result, context.Canceled.Error())
			harness.Check(t, lock.Commit().Error) // the other node reads first
			harness.Eventually(t, "the statement ends", func() bool { return !updating() })

			row, err := load(t.Context(), 1)
			harness.Check(t, err)
			if row.Name != test.row {
				t.Errorf("the database has %q, want %q", row.Name, test.row)
			}
			s.wantNames("old", "old", absent)
		})
	}
}

// TestBadDaysOnDatabases in test/integration/manual covers cancelled requests, lost replies and outages of Redis.
func TestFailures(t *testing.T) {
	server := sqltest.StartPostgres(t)
	for library, update := range map[string]func(context.Context) error{
		"sql":  func(ctx context.Context) error { return rename(ctx, 1, "new") },
		"GORM": func(ctx context.Context) error { return save(ctx, renamed(1)) },
	} {
		t.Run(library+"/a panic follows the commit", func(t *testing.T) {
			s := start(t, server, 0)
			defer func() {
				if got := recover(); got != "bug" {
					t.Errorf("recovered %v, want the panic", got)
				}
				s.wantNames("new", "old", absent)
			}()
			_, _ = nearcache.DeferInvalidations(t.Context(), func(ctx context.Context) error {
				harness.Check(t, update(ctx))
				panic("bug")
			})
		})

		t.Run(library+"/the client is closed", func(t *testing.T) {
			start(t, server, 0)
			harness.CloseNode(t, client)
			harness.CloseNode(t, typedClient)
			harness.Mentions(t, update(t.Context()), "closed")
		})
	}
}

// The server may finish a commit after the driver has given up, and so after the invalidation.
func TestSourceLagCoversALateCommit(t *testing.T) {
	server := sqltest.StartPostgres(t)
	for sourceLag, want := range map[time.Duration]string{0: "old", 10 * time.Minute: "new"} {
		t.Run(sourceLag.String(), func(t *testing.T) {
			s := start(t, server, sourceLag)
			late, err := db.BeginTx(t.Context(), nil)
			harness.Check(t, err)
			_, err = nearcache.DeferInvalidations(t.Context(), func(ctx context.Context) error {
				_, err := late.ExecContext(ctx, "UPDATE users SET name = 'new' WHERE id = '1'")
				return errors.Join(err, users.Invalidate(ctx, 1))
			})
			harness.Check(t, err)
			harness.Check(t, late.Commit())
			s.wantNames(want, "old", absent)
		})
	}
}
