// Package dburl opens an application's database by its URL, and links the three drivers for that. The outbox commands and the tests
// call it. Its errors never contain the URL or its password.
package dburl

import (
	"cmp"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite" // written in Go, because releases are built without cgo
)

// The kinds of database, named like the dialects of package sqljobs.
const (
	PostgreSQL = "postgresql"
	MySQL      = "mysql"
	SQLite     = "sqlite"
)

// Open returns the database at a URL, and its kind. It does not connect yet.
func Open(text string) (db *sql.DB, kind string, err error) {
	scheme, rest, _ := strings.Cut(text, ":")
	switch scheme {
	case "postgres", "postgresql":
		db, err = openPostgreSQL(text)
		return db, PostgreSQL, err
	case "mysql":
		db, err = openMySQL(text)
		return db, MySQL, err
	case "sqlite":
		db, err = openSQLite(strings.TrimPrefix(rest, "//"))
		return db, SQLite, err
	}
	return nil, "", errors.New("the database URL must begin with sqlite:, postgres:// or mysql://")
}

// parse refuses an @ after the host. It means that an unescaped character has ended the password early, and the rest of the password
// would appear in errors as a database name.
func parse(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || u.Opaque != "" || u.Fragment != "" || strings.Contains(u.EscapedPath()+u.RawQuery, "@") {
		return nil, errors.New("the database URL is malformed; write it as SCHEME://USER:PASSWORD@HOST:PORT/DATABASE, " +
			"and percent-encode special characters, such as %2F for / and %40 for @")
	}
	return u, nil
}

func openPostgreSQL(text string) (*sql.DB, error) {
	if _, err := parse(text); err != nil {
		return nil, err
	}
	config, err := pgx.ParseConfig(text)
	if err != nil { // the outer error quotes the URL
		return nil, fmt.Errorf("the database URL is invalid: %w", cmp.Or(errors.Unwrap(err), errors.New("check its parameters")))
	}
	// Few statements are repeated exactly, and connection poolers may not support prepared ones.
	config.DefaultQueryExecMode = pgx.QueryExecModeExec
	return stdlib.OpenDB(*config), nil
}

func openMySQL(text string) (*sql.DB, error) {
	u, err := parse(text)
	if err != nil {
		return nil, err
	}
	if u.Query().Has("password") { // the driver would send it as a system variable
		return nil, errors.New("the database URL must give the password before the host, as in mysql://USER:PASSWORD@HOST/DATABASE")
	}
	address := net.JoinHostPort(cmp.Or(u.Hostname(), "localhost"), cmp.Or(u.Port(), "3306"))
	config, err := mysql.ParseDSN("tcp(" + address + ")/?" + u.Query().Encode())
	if err != nil {
		return nil, fmt.Errorf("the database URL is invalid: %w", err)
	}
	config.User, config.DBName, config.Logger = u.User.Username(), strings.TrimPrefix(u.Path, "/"), &mysql.NopLogger{}
	config.Passwd, _ = u.User.Password()
	connector, err := mysql.NewConnector(config)
	if err != nil {
		return nil, fmt.Errorf("the database URL is invalid: %w", err)
	}
	return sql.OpenDB(connector), nil
}

// openSQLite refuses a missing file, which the driver would create.
func openSQLite(name string) (*sql.DB, error) {
	if _, err := os.Stat(name); err != nil {
		return nil, fmt.Errorf("open the SQLite database: %w", err)
	}
	return sql.Open("sqlite", "file:"+url.PathEscape(filepath.ToSlash(name))+"?mode=rw&_pragma=busy_timeout(10000)")
}
