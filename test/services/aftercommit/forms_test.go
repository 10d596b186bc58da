package aftercommit_test

import (
	"testing"

	"gorm.io/gorm"
	"gorm.io/gorm/clause"

	"github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A form is one way to write with GORM.
type form struct {
	run   func(*gorm.DB) error
	fails string   // a part of the error
	want  []string // the names afterwards, in the cache and in the database
}

var (
	noneChanged  = []string{"old", "old", absent}
	firstRenamed = []string{"new", "old", absent}
	firstDeleted = []string{absent, "old", absent}
	bothRenamed  = []string{"new", "new", absent}

	upsert = clause.OnConflict{UpdateAll: true}
)

func runForms(t *testing.T, server database, forms map[string]form) {
	for name, f := range forms {
		t.Run(name, func(t *testing.T) {
			s := start(t, server, 0)
			s.wantNames(noneChanged...)
			if err := inWrite(t.Context(), f.run); f.fails == "" {
				harness.Check(t, err)
			} else {
				harness.Mentions(t, err, f.fails)
			}
			s.wantNames(f.want...)
			harness.Check(t, s.writer.Invalidate(t.Context(), "1", "2", "3"))
			s.wantNames(f.want...)
		})
	}
}

func TestEverydayForms(t *testing.T) {
	forms := map[string]form{
		"Update by ID": {want: firstRenamed, run: func(tx *gorm.DB) error {
			return tx.Model(&User{}).Where("id = ?", "1").Update("name", "new").Error
		}},
		"Updates with Or": {want: bothRenamed, run: func(tx *gorm.DB) error {
			return tx.Where(&User{ID: "1"}).Or("id = ?", "2").Updates(User{Name: "new"}).Error
		}},
		"a scope with a subquery": {want: firstRenamed, run: func(tx *gorm.DB) error {
			first := func(q *gorm.DB) *gorm.DB { return q.Where("id IN (?)", tx.Raw("SELECT '1'")) }
			return tx.Model(&User{}).Scopes(first).Update("name", "new").Error
		}},
		"Update of a table": {want: firstRenamed, run: func(tx *gorm.DB) error {
			return tx.Table("users").Where("id = ?", "1").Update("name", "new").Error
		}},
		"Update of a quoted table": {want: firstRenamed, run: func(tx *gorm.DB) error {
			return tx.Table(tx.Statement.Quote("users")).Where("id = ?", "1").Update("name", "new").Error
		}},
		"Delete of a table": {want: firstDeleted, run: func(tx *gorm.DB) error {
			return tx.Table("users").Where("id = ?", "1").Delete(nil).Error
		}},
		"Delete by ID": {want: firstDeleted, run: func(tx *gorm.DB) error { return tx.Delete(&User{}, "1").Error }},
		"no match":     {want: noneChanged, run: func(tx *gorm.DB) error { return tx.Delete(&User{}, "9").Error }},
		"generic Update": {want: firstRenamed, run: func(tx *gorm.DB) error {
			_, err := gorm.G[User](tx).Where("id = ?", "1").Update(tx.Statement.Context, "name", "new")
			return err
		}},
		"generic Updates": {want: firstRenamed, run: func(tx *gorm.DB) error {
			_, err := gorm.G[User](tx).Where("id = ?", "1").Updates(tx.Statement.Context, User{Name: "new"})
			return err
		}},
		"generic Delete": {want: firstDeleted, run: func(tx *gorm.DB) error {
			_, err := gorm.G[User](tx).Where("id = ?", "1").Delete(tx.Statement.Context)
			return err
		}},
		"Returning without the ID": {want: bothRenamed, run: func(tx *gorm.DB) error {
			names := clause.Returning{Columns: []clause.Column{{Name: "name"}}}
			return tx.Model(&[]User{}).Clauses(names).Where("name = 'old'").Update("name", "new").Error
		}},
		"FirstOrCreate": {want: firstRenamed, run: func(tx *gorm.DB) error {
			return tx.Where(User{ID: "1"}).Assign(User{Name: "new"}).FirstOrCreate(&User{}).Error
		}},
		"Append to an association": {want: firstRenamed, run: func(tx *gorm.DB) error {
			type Family struct {
				ID    string
				Users []User `gorm:"foreignKey:Name"`
			}
			return tx.Model(&Family{ID: "new"}).Association("Users").Append(&User{ID: "1"})
		}},
		"an upsert": {want: firstRenamed, run: func(tx *gorm.DB) error {
			return tx.Clauses(upsert).Create(&User{"1", "new"}).Error
		}},
		"an upsert from a map": {fails: "unknown users", want: noneChanged, run: func(tx *gorm.DB) error {
			return tx.Model(&User{}).Clauses(upsert).Create(map[string]any{"ID": "1", "Name": "new"}).Error
		}},
		"an upsert without one ID": {fails: "unknown users", want: noneChanged, run: func(tx *gorm.DB) error {
			return tx.Save([]User{{"1", "new"}, {"", "new"}}).Error
		}},
		"no condition": {fails: gorm.ErrMissingWhereClause.Error(), want: noneChanged, run: func(tx *gorm.DB) error {
			return tx.Delete(&User{}).Error
		}},
		"a row that the query has missed": {fails: "unknown users", want: noneChanged, run: func(tx *gorm.DB) error {
			return withLateRow(tx).Model(&User{}).Where("name = 'old'").Update("name", "new").Error
		}},
	}
	onEachDatabase(t, func(t *testing.T, server database) { runForms(t, server, forms) })
}

// withLateRow inserts user 3 between the recipe's query and an update.
func withLateRow(session *gorm.DB) *gorm.DB {
	update := orm.Callback().Update().Get("gorm:update")
	_ = session.AddError(orm.Callback().Update().Replace("gorm:update", func(tx *gorm.DB) {
		_, err := tx.Statement.ConnPool.ExecContext(tx.Statement.Context, "INSERT INTO users VALUES ('3', 'old')")
		_ = tx.AddError(err)
		update(tx)
	}))
	return session
}

func TestFormsOfPostgreSQL(t *testing.T) {
	returning := func(tx *gorm.DB) *gorm.DB { return tx.Model(&[]User{}).Clauses(clause.Returning{}) }
	runForms(t, startPostgres(t), map[string]form{
		"Returning names a row that the query has missed": {want: []string{"new", "new", "new"}, run: func(tx *gorm.DB) error {
			return returning(withLateRow(tx)).Where("name = 'old'").Update("name", "new").Error
		}},
		"a join": {want: firstRenamed, run: func(tx *gorm.DB) error {
			from := clause.From{Tables: []clause.Table{{Name: "(VALUES ('1')) chosen (n)", Raw: true}}}
			return returning(tx).Clauses(from).Where("id = chosen.n").Update("name", "new").Error
		}},
		// The insert of a row that refers to a user takes this lock. Two such transactions must not deadlock.
		"beside the lock of a foreign key": {want: firstRenamed, run: func(tx *gorm.DB) error {
			other := orm.Begin()
			defer other.Rollback()
			return tx.Transaction(func(tx *gorm.DB) error {
				_ = tx.AddError(other.Exec("SELECT FROM users FOR KEY SHARE").Error)
				_ = tx.AddError(tx.Exec("SET LOCAL lock_timeout = '5s'").Error)
				return tx.Model(&User{}).Where("id = ?", "1").Update("name", "new").Error
			})
		}},
		"a join with another id": {want: firstRenamed, run: func(tx *gorm.DB) error {
			from := clause.From{Tables: []clause.Table{{Name: "(VALUES ('9', '1')) orders (id, user_id)", Raw: true}}}
			ids := clause.Returning{Columns: []clause.Column{{Table: "users", Name: "id"}}}
			return tx.Model(&[]User{}).Clauses(ids, from).Where("users.id = user_id").Update("name", "new").Error
		}},
		"a table outside the search path": {want: firstRenamed, run: func(tx *gorm.DB) error {
			return tx.Transaction(func(tx *gorm.DB) error {
				_ = tx.AddError(tx.Exec("SET LOCAL search_path = ''").Error)
				return tx.Table("public.users").Where("id = ?", "1").Update("name", "new").Error
			})
		}},
	})
}

func TestFormsOfMariaDB(t *testing.T) {
	runForms(t, startMariaDB(t), map[string]form{
		"an upsert on another column": {fails: "unknown users", want: noneChanged, run: func(tx *gorm.DB) error {
			_ = tx.AddError(tx.Exec("ALTER TABLE users ADD parity int AS (id % 2) STORED UNIQUE").Error)
			return tx.Clauses(upsert).Create(&User{"3", "new"}).Error
		}},
	})
}
