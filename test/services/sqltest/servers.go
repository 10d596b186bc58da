// Package sqltest starts PostgreSQL and MariaDB for the recipes of the manual, and lets a test intercept each commit.
package sqltest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/go-nearcache/nearcache/internal/testenv/child"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// A Server runs until its test ends.
type Server struct {
	connector     driver.Connector
	dialector     func(*sql.DB) gorm.Dialector
	questionMarks bool // its placeholder is ? instead of $1
}

// StartPostgres returns a server with an empty database.
func StartPostgres(t *testing.T) Server {
	config, err := pgx.ParseConfig(postgrestest.Start(t).URL())
	harness.Check(t, err)
	return Server{connector: stdlib.GetConnector(*config), dialector: func(db *sql.DB) gorm.Dialector {
		return postgres.New(postgres.Config{Conn: db})
	}}
}

// StartMariaDB returns a server on which GORM uses no RETURNING, as on MySQL.
func StartMariaDB(t *testing.T) Server {
	binary, err := exec.LookPath("mariadbd")
	if err != nil {
		binary = "/usr/sbin/mariadbd" // only root has this folder on its PATH
	}
	dir, port := t.TempDir(), ports.ForTest(t)
	harness.Check(t, os.Mkdir(filepath.Join(dir, "test"), 0o700)) // an empty database
	command := exec.Command(binary, "--no-defaults", "--datadir="+dir, "--socket=socket", "--skip-grant-tables",
		"--bind-address=127.0.0.1", "--port="+strconv.Itoa(port.Number), "--user="+strconv.Itoa(os.Getuid()),
		"--secure-file-priv="+dir, "--innodb-log-file-size=8M")
	log := filepath.Join(dir, "log")
	process, err := child.StartBound(command, log)
	if err != nil {
		t.Fatalf("%v: run scripts/install mariadbd", err)
	}
	t.Cleanup(process.Kill)

	// With interpolateParams, no statement is prepared, so all pass through conn.ExecContext.
	dsn := "root@tcp(" + port.Addr() + ")/test?interpolateParams=true&parseTime=true"
	connector, err := mysqldriver.MySQLDriver{}.OpenConnector(dsn)
	harness.Check(t, err)
	probe := sql.OpenDB(connector)
	defer probe.Close()
	ctx, cancel := context.WithTimeout(t.Context(), testutil.Patience)
	defer cancel()
	if err := process.Await(ctx, func() error { return probe.PingContext(ctx) }); err != nil {
		t.Fatalf("MariaDB takes no connections: %v\n%s", err, child.Tail(log))
	}
	return Server{connector: connector, questionMarks: true, dialector: func(db *sql.DB) gorm.Dialector {
		return mysql.New(mysql.Config{Conn: db, DisableWithReturning: true})
	}}
}
