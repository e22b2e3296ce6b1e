// Package dburl opens an application's database by its URL, and links the three drivers for that. It accepts URLs as libpq, Django,
// SQLAlchemy and Prisma write them, so that the relay can share the application's. The outbox commands and the tests call it. Its
// errors never contain the URL or its password.
package dburl

import (
	"cmp"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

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
	return OpenRenewable(text, func() (string, error) { return text, nil })
}

// OpenRenewable is Open for a URL whose user and password may change. After a failed connection it calls reread, perhaps concurrently.
func OpenRenewable(text string, reread func() (string, error)) (db *sql.DB, kind string, err error) {
	scheme, rest, _ := strings.Cut(text, ":")
	scheme, _, _ = strings.Cut(strings.ToLower(scheme), "+") // SQLAlchemy appends the driver
	switch scheme {
	case "postgres", "postgresql", "postgis", "pgsql", "psql":
		db, err = openRenewing(rest, reread, postgresConnector)
		return db, PostgreSQL, err
	case "mysql", "mysql2", "mysqlgis", "mysql-connector":
		db, err = openRenewing(rest, reread, mysqlConnector)
		return db, MySQL, err
	case "sqlite", "sqlite3", "spatialite", "file":
		db, err = openSQLite(rest)
		return db, SQLite, err
	}
	return nil, "", errors.New("the database URL must begin with sqlite:, postgres:// or mysql://")
}

var errMalformed = errors.New("the database URL is malformed; write it as SCHEME://USER:PASSWORD@HOST:PORT/DATABASE, " +
	"and percent-encode special characters, such as %2F for / and %40 for @")

// parse reads a URL after its scheme. It leaves the host as it is written, which may be a list or the encoded path of a socket.
//
// It refuses an @ after the host. It means that an unescaped character has ended the password early, and the rest of the password
// would appear in errors as a database name.
func parse(rest string) (u *url.URL, host string, err error) {
	rest, hasSlashes := strings.CutPrefix(rest, "//")
	end := strings.IndexAny(rest+"/", "/?#")
	start := strings.LastIndex(rest[:end], "@") + 1
	u, err = url.Parse("//" + rest[:start] + "host" + rest[end:])
	if _, hostErr := url.PathUnescape(rest[start:end]); cmp.Or(err, hostErr) != nil || !hasSlashes || u.Fragment != "" || strings.Contains(rest[end:], "@") {
		return nil, "", errMalformed
	}
	return u, rest[start:end], nil
}

// parameters are settings that a driver does not know, and would send to the server.
type parameters map[string]string

// take removes all spellings of a parameter, and returns the first value.
func (p parameters) take(names ...string) (value string) {
	for _, name := range names {
		value = cmp.Or(value, p[name])
		delete(p, name)
	}
	return value
}

// frameworkParameters configure the pools and statements of an application's libraries, and mean nothing to the relay.
var frameworkParameters = strings.Fields(`
	atomic_requests conn_health_checks conn_max_age disable_server_side_cursors isolation_level pool server_side_binding
	async_fallback command_timeout prepare_threshold prepared_statement_cache_size
	connection_limit max_connection_lifetime max_idle_connection_lifetime pgbouncer socket_timeout statement_cache_size
	connectionlimit query_timeout reconnect supa uselibpqcompat`)

func isFrameworkParameter(name string) bool {
	return strings.HasPrefix(name, "pool_") || slices.Contains(frameworkParameters, strings.ToLower(name))
}

func invalid(err error) error { return fmt.Errorf("the database URL is invalid: %w", err) }

// unsupported is the error for a parameter that cannot be ignored, because it protects the connection.
func unsupported(name string) error {
	return fmt.Errorf("the security setting %s is not supported; use a URL without it", name)
}

// openSQLite refuses a missing file, which the driver would create. If no file has exactly the given path, it reads the URL as
// frameworks do: it may have parameters, and sqlite:///shop.db is relative.
func openSQLite(rest string) (*sql.DB, error) {
	exact := strings.TrimPrefix(rest, "//")
	bare, _, _ := strings.Cut(rest, "?")
	if unescaped, err := url.PathUnescape(bare); err == nil {
		bare = unescaped
	}
	for _, name := range []string{exact, strings.TrimPrefix(bare, "//"), strings.TrimPrefix(bare, "///")} {
		if _, err := os.Stat(name); err == nil {
			return sql.Open("sqlite", "file:"+url.PathEscape(filepath.ToSlash(name))+"?mode=rw&_pragma=busy_timeout(10000)")
		}
	}
	_, err := os.Stat(strings.TrimPrefix(bare, "//"))
	return nil, fmt.Errorf("open the SQLite database: %w", err)
}
