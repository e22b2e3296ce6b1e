// Package testdb gives tests empty databases in SQLite, PostgreSQL and MySQL. The first test that needs a server starts it, from the
// programs on PATH, on loopback and in a temporary directory. A missing program fails the test. The package's TestMain must stop
// the servers:
//
//	func TestMain(m *testing.M) {
//		defer testdb.Stop()
//		m.Run()
//	}
//
// Parallel tests may share a server.
package testdb

import (
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/base/dburl"
)

var (
	starters = map[string]func() (*server, error){
		dburl.PostgreSQL: sync.OnceValues(startPostgreSQL),
		dburl.MySQL:      sync.OnceValues(startMySQL),
	}
	databases atomic.Int64
)

// New creates an empty database of one of the kinds in package dburl, and returns it with its URL. It is closed when the test ends.
func New(t testing.TB, kind string) (db *sql.DB, url string) {
	t.Helper()
	url, err := create(t, kind)
	if err == nil {
		db, _, err = dburl.Open(url)
	}
	if err != nil {
		t.Fatalf("create a %s database: %v", kind, err)
	}
	t.Cleanup(func() { _ = db.Close() })
	if kind == dburl.SQLite {
		if _, err := db.Exec("PRAGMA journal_mode = WAL"); err != nil {
			t.Fatal(err)
		}
	}
	return db, url
}

// Restart crashes the PostgreSQL or MySQL server, calls whileDown, and returns when the server accepts connections again at the same
// address. No parallel test may use that server.
func Restart(t testing.TB, kind string, whileDown func()) {
	t.Helper()
	s, err := starters[kind]()
	if err != nil {
		t.Fatalf("start %s: %v", kind, err)
	}
	s.stop()
	defer func() { // later tests need the server even if whileDown fails this one
		if err := s.start(); err != nil {
			t.Fatalf("restart %s: %v", kind, err)
		}
	}()
	whileDown()
}

func create(t testing.TB, kind string) (url string, err error) {
	if kind == dburl.SQLite {
		name := filepath.Join(t.TempDir(), "test.db")
		return "sqlite:" + name, os.WriteFile(name, nil, 0o600)
	}
	s, err := starters[kind]()
	if err != nil {
		return "", err
	}
	name := fmt.Sprint("test", databases.Add(1))
	_, err = s.admin.Exec("CREATE DATABASE " + name)
	return s.url + name, err
}
