package aftercommit_test

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/clause"

	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestPageHasTheTestedCode(t *testing.T) {
	page, err := os.ReadFile("../../../docs/after-commit.md")
	harness.Check(t, err)
	source, err := os.ReadFile("recipe_test.go")
	harness.Check(t, err)
	var blocks []string
	for _, match := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllSubmatch(page, -1) {
		blocks = append(blocks, string(match[1]))
	}
	if len(blocks) == 0 || !strings.HasSuffix(string(source), strings.Join(blocks, "\n")) {
		t.Error("recipe_test.go must end with the Go blocks of docs/after-commit.md")
	}
}

// An eagerUser deletes its key in the hook, which is the mistake that the recipe avoids.
type eagerUser struct {
	ID, Name string
	service  *service
}

func (*eagerUser) TableName() string { return "users" }

func (u *eagerUser) AfterSave(tx *gorm.DB) error {
	return u.service.writer.Delete(tx.Statement.Context, u.ID)
}

func TestDeleteInAfterSaveLeavesAStaleRow(t *testing.T) {
	s := start(t, startPostgres(t), 0)
	harness.Check(t, orm.Callback().Update().Remove("cache"))
	harness.Check(t, orm.Save(&eagerUser{"1", "new", s}).Error)

	row, err := load(t.Context(), "1")
	harness.Check(t, err)
	if row.Name != "new" {
		t.Fatalf("the database has %q", row.Name)
	}
	s.wantNames("old", "old", absent)
}

// inWrite calls run inside write, with its context.
func inWrite(ctx context.Context, run func(*gorm.DB) error) error {
	return write(ctx, func(ctx context.Context) error { return run(orm.WithContext(ctx)) })
}

func inTransaction(ctx context.Context, run func(*gorm.DB) error) error {
	return inWrite(ctx, func(session *gorm.DB) error { return session.Transaction(run) })
}

// statement returns a function that runs one statement inside write.
func statement(run func(*gorm.DB) *gorm.DB) func(context.Context) error {
	return func(ctx context.Context) error {
		return inWrite(ctx, func(session *gorm.DB) error { return run(session).Error })
	}
}

func TestGormWrites(t *testing.T) { onEachDatabase(t, testGormWrites) }

func testGormWrites(t *testing.T, server database) {
	refusal := errors.New("out of stock")
	saveAndFail := func(tx *gorm.DB) error { return errors.Join(tx.Save(&User{"2", "new"}).Error, refusal) }
	unchanged := []string{"old", "old", absent}

	for _, test := range []struct {
		name  string
		run   func(context.Context) error
		fails string // a part of the error
		want  []string
	}{{
		name: "Save",
		run:  func(ctx context.Context) error { return save(ctx, &User{"1", "new"}) },
		want: []string{"new", "old", absent},
	}, {
		// GORM tries an update in one transaction, and inserts the row in a second one.
		name: "Save of a new row",
		run:  func(ctx context.Context) error { return save(ctx, &User{"3", "new"}) },
		want: []string{"old", "old", "new"},
	}, {
		name: "Delete",
		run: func(ctx context.Context) error {
			return inWrite(ctx, func(session *gorm.DB) error { return session.Delete(&User{ID: "1"}).Error })
		},
		want: []string{absent, "old", absent},
	}, {
		name: "a nested write and transaction",
		run: func(ctx context.Context) error {
			return inTransaction(ctx, func(tx *gorm.DB) error {
				return write(tx.Statement.Context, func(ctx context.Context) error {
					return tx.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return tx.Save(&User{"1", "new"}).Error })
				})
			})
		},
		want: []string{"new", "old", absent},
	}, {
		name: "a rollback to a savepoint",
		run: func(ctx context.Context) error {
			return inTransaction(ctx, func(tx *gorm.DB) error {
				if err := tx.Save(&User{"1", "new"}).Error; err != nil {
					return err
				}
				_ = tx.Transaction(saveAndFail)
				return tx.Create(&User{"3", "new"}).Error
			})
		},
		want: []string{"new", "old", "new"},
	}, {
		name:  "a rollback",
		run:   func(ctx context.Context) error { return inTransaction(ctx, saveAndFail) },
		fails: refusal.Error(),
		want:  unchanged,
	}, {
		name:  "Save outside write",
		run:   func(ctx context.Context) error { return orm.WithContext(ctx).Save(&User{"1", "new"}).Error },
		fails: "inside write",
		want:  unchanged,
	}, {
		name: "a batch without IDs",
		run: func(ctx context.Context) error {
			return inWrite(ctx, func(session *gorm.DB) error {
				return session.Model(&User{}).Where("name = 'old'").Update("name", "new").Error
			})
		},
		want: []string{"new", "new", absent},
	}, {
		name: "a batch update with Returning",
		run: func(ctx context.Context) error {
			return inWrite(ctx, func(session *gorm.DB) error {
				return session.Model(&[]User{}).Clauses(clause.Returning{}).Where("name = 'old'").Update("name", "new").Error
			})
		},
		want: []string{"new", "new", absent},
	}, {
		name: "a batch deletion with Returning",
		run: func(ctx context.Context) error {
			return inWrite(ctx, func(session *gorm.DB) error {
				return session.Clauses(clause.Returning{}).Where("name = 'old'").Delete(&[]User{}).Error
			})
		},
		want: []string{absent, absent, absent},
	}, {
		name: "UpdateColumn, which runs no hook",
		run: statement(func(session *gorm.DB) *gorm.DB {
			return session.Model(&[]User{{ID: "1"}, {ID: "2"}}).UpdateColumn("name", "new")
		}),
		want: []string{"new", "new", absent},
	}, {
		name: "a slice of pointers, as associations have",
		run:  statement(func(session *gorm.DB) *gorm.DB { return session.Save([]*User{{"1", "new"}, {"3", "new"}}) }),
		want: []string{"new", "old", "new"},
	}, {
		name: "later work with the context of an earlier write",
		run: func(ctx context.Context) error {
			var later context.Context
			err := write(ctx, func(ctx context.Context) error {
				later = context.WithoutCancel(ctx)
				return nil
			})
			return errors.Join(err, save(later, &User{"1", "new"}))
		},
		want: []string{"new", "old", absent},
	}, {
		name: "a statement with the context of an ended write",
		run: func(ctx context.Context) error {
			var later *gorm.DB
			err := inWrite(ctx, func(session *gorm.DB) error {
				later = session
				return nil
			})
			return errors.Join(err, later.Save(&User{"1", "new"}).Error)
		},
		fails: "inside write",
		want:  unchanged,
	}, {
		name: "a failure after a statement without a transaction",
		run: statement(func(session *gorm.DB) *gorm.DB {
			fail := func(tx *gorm.DB) { _ = tx.AddError(refusal) }
			_ = session.AddError(orm.Callback().Update().Replace("gorm:after_update", fail))
			return session.Session(&gorm.Session{SkipDefaultTransaction: true}).Save(&User{"1", "new"})
		}),
		fails: refusal.Error(),
		want:  []string{"new", "old", absent},
	}, {
		name: "an insert outside write that changes nothing, as for an existing association",
		run: func(ctx context.Context) error {
			return orm.WithContext(ctx).Clauses(clause.OnConflict{DoNothing: true}).Create(&User{"1", "new"}).Error
		},
		want: unchanged,
	}, {
		name: "a global update that returns into one struct",
		run: statement(func(session *gorm.DB) *gorm.DB {
			global := session.Session(&gorm.Session{AllowGlobalUpdate: true})
			return global.Model(&User{}).Clauses(clause.Returning{}).Update("name", "new")
		}),
		want: []string{"new", "new", absent},
	}, {
		name: "a slice without Returning",
		run: statement(func(session *gorm.DB) *gorm.DB {
			return session.Model(&[]User{}).Where("name = 'old'").Update("name", "new")
		}),
		want: []string{"new", "new", absent},
	}, {
		name: "Returning into one struct",
		run: statement(func(session *gorm.DB) *gorm.DB {
			return session.Model(&User{}).Clauses(clause.Returning{}).Where("name = 'old'").Update("name", "new")
		}),
		want: []string{"new", "new", absent},
	}, {
		name: "a deletion that returns into one struct",
		run: statement(func(session *gorm.DB) *gorm.DB {
			return session.Model(&[]User{}).Clauses(clause.Returning{}).Where("name = 'old'").Delete(&User{})
		}),
		want: []string{absent, absent, absent},
	}, {
		name: "a deletion by a list of IDs",
		run:  statement(func(session *gorm.DB) *gorm.DB { return session.Delete(&[]User{}, []string{"1", "2"}) }),
		want: []string{absent, absent, absent},
	}, {
		name: "Create from a map",
		run: statement(func(session *gorm.DB) *gorm.DB {
			return session.Model(&User{}).Create(map[string]any{"ID": "3", "Name": "new"})
		}),
		fails: "clause.Returning",
		want:  unchanged,
	}, {
		name: "an association",
		run: func(ctx context.Context) error {
			type Family struct {
				ID    string
				Users []User `gorm:"foreignKey:Name"`
			}
			return inWrite(ctx, func(session *gorm.DB) error {
				return session.Model(&Family{ID: "old"}).Association("Users").Clear()
			})
		},
		want: []string{"", "", absent},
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

func TestFailures(t *testing.T) {
	server := startPostgres(t)
	for library, update := range map[string]func(context.Context) error{
		"sql":  func(ctx context.Context) error { return rename(ctx, "1", "new") },
		"GORM": func(ctx context.Context) error { return save(ctx, &User{"1", "new"}) },
	} {
		t.Run(library+"/none", func(t *testing.T) {
			s := start(t, server, 0)
			harness.Check(t, update(t.Context()))
			s.wantNames("new", "old", absent)
		})

		t.Run(library+"/the reply to the commit is lost", func(t *testing.T) {
			s := start(t, server, 0)
			s.commit = func(tx driver.Tx) error { return errors.Join(tx.Commit(), io.ErrUnexpectedEOF) }
			harness.Mentions(t, update(t.Context()), io.ErrUnexpectedEOF.Error())
			s.wantNames("new", "old", absent)
		})

		t.Run(library+"/the context ends with the commit", func(t *testing.T) {
			s := start(t, server, 0)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			s.commit = func(tx driver.Tx) error {
				defer cancel()
				return tx.Commit()
			}
			harness.Check(t, update(ctx))
			harness.Eventually(t, "the other node reads the new row", func() bool { return s.names()[0] == "new" })
		})

		t.Run(library+"/a panic follows the commit", func(t *testing.T) {
			s := start(t, server, 0)
			defer func() {
				if got := recover(); got != "bug" {
					t.Errorf("recovered %v, want the panic", got)
				}
				s.wantNames("new", "old", absent)
			}()
			_ = write(t.Context(), func(ctx context.Context) error {
				harness.Check(t, update(ctx))
				panic("bug")
			})
		})

		t.Run(library+"/Redis is down", func(t *testing.T) {
			s := start(t, server, 0)
			s.faults.RefuseConnections()
			s.faults.Cut(nearcachetest.Links | nearcachetest.Data)
			harness.AwaitDown(t, client)
			harness.Check(t, update(t.Context()))
			s.wantNames("old", "old", absent)

			s.faults.AcceptConnections()
			harness.Eventually(t, "the other node reads the new row", func() bool { return s.names()[0] == "new" })
		})

		t.Run(library+"/the client is closed", func(t *testing.T) {
			start(t, server, 0)
			harness.CloseNode(t, client)
			harness.Mentions(t, update(t.Context()), "closed")
		})
	}
}

// The server may finish a commit after the driver has given up, and so after the invalidation.
func TestSourceLagCoversALateCommit(t *testing.T) {
	server := startPostgres(t)
	for sourceLag, want := range map[time.Duration]string{0: "old", 10 * time.Minute: "new"} {
		t.Run(sourceLag.String(), func(t *testing.T) {
			s := start(t, server, sourceLag)
			late, err := db.BeginTx(t.Context(), nil)
			harness.Check(t, err)
			harness.Check(t, write(t.Context(), func(ctx context.Context) error {
				_, err := late.ExecContext(ctx, "UPDATE users SET name = 'new' WHERE id = '1'")
				return errors.Join(err, changed(ctx, "user:1"))
			}))
			harness.Check(t, late.Commit())
			s.wantNames(want, "old", absent)
		})
	}
}
