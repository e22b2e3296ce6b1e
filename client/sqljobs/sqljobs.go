// Package sqljobs connects jobs to the transactions of an application's database, which may be PostgreSQL, MySQL or SQLite.
//
// [Jobs.Enqueue] inserts a job into an outbox table, so that it exists only if the transaction commits. A [Relay], usually run as
// "carillon outbox run", moves committed rows to the server. In a handler, [Jobs.Once] commits database changes once, however often
// the execution is delivered.
//
// The package uses database/sql and imports no driver; package pgxjobs is its counterpart for pgx, and an [Adapter] connects any
// other library. With SQLite, set a busy timeout on the connections. Everything here is safe for concurrent use.
// See docs/guides/transactions.md.
package sqljobs

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/client/sqljobs/internal/tables"
)

// Dialect is a kind of database.
type Dialect string

// The supported databases.
const (
	PostgreSQL Dialect = "postgresql"
	MySQL      Dialect = "mysql"
	SQLite     Dialect = "sqlite"
)

var dialects = map[Dialect]*tables.SQL{PostgreSQL: tables.PostgreSQL, MySQL: tables.MySQL, SQLite: tables.SQLite}

// IsValid reports whether d is a supported database.
func (d Dialect) IsValid() bool { return dialects[d] != nil }

// Execer runs a statement. [*sql.Tx] and [*sql.DB] implement it, as do the wrappers of most libraries.
//
// A transaction that was begun with a BEGIN statement is invisible on a [*sql.Conn]. To enqueue in one, wrap the connection in a type
// that has the method InTransaction() bool.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// Jobs works with the tables carillon_outbox and carillon_once in one kind of database. It holds no connection.
type Jobs struct {
	sql *tables.SQL
	// maxPayload is the server's limit.
	maxPayload int
}

// New returns the Jobs for a kind of database. It panics if d is not valid.
func New(d Dialect) *Jobs {
	if !d.IsValid() {
		panic(fmt.Sprintf("sqljobs: unknown dialect %q", d))
	}
	return &Jobs{sql: dialects[d], maxPayload: defaultMaxPayload}
}

// WithMaxPayloadBytes returns a copy of j for a server whose --max-payload-bytes is n instead of the default of 256 KiB. A larger
// payload fails with client.ErrInvalid. It panics unless n is 1 to 1,048,576.
func (j *Jobs) WithMaxPayloadBytes(n int) *Jobs {
	if n < 1 || n > largestMaxPayload {
		panic(fmt.Sprintf("sqljobs: the payload limit is %d bytes; 1 to %d are allowed", n, largestMaxPayload))
	}
	limited := *j
	limited.maxPayload = n
	return &limited
}

// Schema returns the statements that create both tables and their indexes, unless they exist.
func (j *Jobs) Schema() []string { return slices.Clone(j.sql.Schema) }

// CreateTables runs the statements of [Jobs.Schema].
func (j *Jobs) CreateTables(ctx context.Context, db Execer) error {
	for _, statement := range j.sql.Schema {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("create tables: %w", err)
		}
	}
	return nil
}
