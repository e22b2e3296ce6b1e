// Package sqljobs connects jobs to the transactions of an application's database, which may be PostgreSQL, MySQL or SQLite.
//
// [Jobs.Enqueue] inserts a job into an outbox table, so that it exists only if the transaction commits. A [Relay], usually run as
// "carillon outbox run", moves committed rows to the server. In a handler, [Jobs.Once] commits database changes once, however often
// the execution is delivered.
//
// The package uses database/sql and imports no driver; package pgxjobs is its counterpart for pgx. With SQLite, set a busy timeout
// on the connections. Everything here is safe for concurrent use. See docs/guides/transactions.md.
package sqljobs

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/client/sqljobs/internal/dialect"
)

// Dialect is a kind of database.
type Dialect string

// The supported databases.
const (
	PostgreSQL Dialect = "postgresql"
	MySQL      Dialect = "mysql"
	SQLite     Dialect = "sqlite"
)

var dialects = map[Dialect]*dialect.SQL{PostgreSQL: dialect.PostgreSQL, MySQL: dialect.MySQL, SQLite: dialect.SQLite}

// IsValid reports whether d is a supported database.
func (d Dialect) IsValid() bool { return dialects[d] != nil }

// Execer runs a statement. [*sql.Tx] and [*sql.DB] implement it, as do the wrappers of most libraries.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// Jobs works with the tables carillon_outbox and carillon_once in one kind of database. It holds no connection.
type Jobs struct{ sql *dialect.SQL }

// New returns the Jobs for a kind of database. It panics if d is not valid.
func New(d Dialect) *Jobs {
	if !d.IsValid() {
		panic(fmt.Sprintf("sqljobs: unknown dialect %q", d))
	}
	return &Jobs{dialects[d]}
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
