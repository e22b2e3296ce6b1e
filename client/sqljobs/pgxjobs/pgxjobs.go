// Package pgxjobs is package sqljobs for applications that use pgx without database/sql. It uses the same tables, and its functions
// behave like the methods of [sqljobs.Jobs]. They are safe for concurrent use.
//
// To run a relay inside the application, give it the result of OpenDBFromPool in pgx's package stdlib.
package pgxjobs

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
	"github.com/carillon-scheduler/carillon/client/sqljobs/internal/tables"
)

var postgres = sqljobs.New(sqljobs.PostgreSQL)

// Execer runs a statement. A transaction, a connection and a pool implement it.
type Execer interface {
	Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error)
}

// DB is a pool or a connection.
type DB interface {
	BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error)
	QueryRow(ctx context.Context, query string, args ...any) pgx.Row
}

// NewStore returns a Store for db. Unlike this package's functions, it can be given another payload limit.
func NewStore(db DB) *sqljobs.Store[pgx.Tx] { return sqljobs.NewStore(sqljobs.PostgreSQL, adapter{db}) }

// CreateTables creates both tables, unless they exist.
func CreateTables(ctx context.Context, db Execer) error {
	return postgres.CreateTables(ctx, execer{db})
}

// Enqueue inserts a job into the outbox as part of tx; see [sqljobs.Jobs.Enqueue].
func Enqueue(ctx context.Context, tx Execer, job client.Job) error {
	return postgres.Enqueue(ctx, execer{tx}, job)
}

// EnqueueBatch inserts any number of jobs; see [sqljobs.Jobs.EnqueueBatch].
func EnqueueBatch(ctx context.Context, tx Execer, jobs []client.Job) error {
	return postgres.EnqueueBatch(ctx, execer{tx}, jobs)
}

// EnqueueInSequence inserts jobs that are created in order; see [sqljobs.Jobs.EnqueueInSequence].
func EnqueueInSequence(ctx context.Context, tx Execer, key string, jobs ...client.Job) error {
	return postgres.EnqueueInSequence(ctx, execer{tx}, key, jobs...)
}

// Once calls f in a transaction that commits at most once for the execution; see [sqljobs.Jobs.Once].
func Once(ctx context.Context, db DB, e *client.Execution, f func(pgx.Tx) ([]byte, error)) ([]byte, error) {
	return records(db).Run(ctx, tables.OfExecution(ctx, e), f)
}

// OnceKey calls f in a transaction that commits at most once for a business key; see [sqljobs.Jobs.OnceKey].
func OnceKey(ctx context.Context, db DB, e *client.Execution, key string, f func(pgx.Tx) ([]byte, error)) ([]byte, error) {
	return records(db).Run(ctx, tables.OfKey(e, key), f)
}

// PruneOnce deletes the records of Once and OnceKey that are older than age; see [sqljobs.Jobs.PruneOnce].
func PruneOnce(ctx context.Context, db Execer, age time.Duration) (deleted int64, err error) {
	return postgres.PruneOnce(ctx, execer{db}, age)
}

// execer implements sqljobs.Execer.
type execer struct{ pgx Execer }

func (e execer) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	tag, err := e.pgx.Exec(ctx, query, args...)
	return driver.RowsAffected(tag.RowsAffected()), err
}

// Unwrap lets package sqljobs recognize a transaction.
func (e execer) Unwrap() any { return e.pgx }

// InTransaction tells package sqljobs whether a row would commit with the caller's data.
func (e execer) InTransaction() bool {
	const idle = 'I'
	switch db := e.pgx.(type) {
	case pgx.Tx:
		return true
	case interface{ PgConn() *pgconn.PgConn }:
		return db.PgConn().TxStatus() != idle
	case interface{ Conn() *pgx.Conn }: // acquired from a pool
		return db.Conn().PgConn().TxStatus() != idle
	case DB:
		return false
	}
	return true
}

func records(db DB) tables.OnceTable[pgx.Tx] {
	return tables.OnceTable[pgx.Tx]{Driver: adapter{db}, SQL: tables.PostgreSQL}
}

// adapter implements sqljobs.Adapter.
type adapter struct{ db DB }

func (a adapter) Transact(ctx context.Context, f func(pgx.Tx) error) error {
	return pgx.BeginTxFunc(ctx, a.db, pgx.TxOptions{}, f)
}

func (adapter) InTransaction(pgx.Tx) bool { return true }

func (adapter) Exec(ctx context.Context, tx pgx.Tx, query string, args []any) (int64, error) {
	tag, err := tx.Exec(ctx, query, args...)
	return tag.RowsAffected(), err
}

func (adapter) QueryRow(ctx context.Context, tx pgx.Tx, query string, args []any, dest ...any) error {
	return tx.QueryRow(ctx, query, args...).Scan(dest...)
}
