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
	"github.com/carillon-scheduler/carillon/client/sqljobs/internal/dialect"
	"github.com/carillon-scheduler/carillon/client/sqljobs/internal/once"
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
	return once.Run(ctx, pgxDriver{db}, dialect.PostgreSQL, once.OfExecution(e), f)
}

// OnceKey calls f in a transaction that commits at most once for a business key; see [sqljobs.Jobs.OnceKey].
func OnceKey(ctx context.Context, db DB, e *client.Execution, key string, f func(pgx.Tx) ([]byte, error)) ([]byte, error) {
	return once.Run(ctx, pgxDriver{db}, dialect.PostgreSQL, once.OfKey(e, key), f)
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

// pgxDriver implements once.Driver.
type pgxDriver struct{ db DB }

func (d pgxDriver) Begin(ctx context.Context) (pgx.Tx, error) {
	return d.db.BeginTx(ctx, pgx.TxOptions{})
}
func (pgxDriver) Commit(ctx context.Context, tx pgx.Tx) error { return tx.Commit(ctx) }

// Rollback ignores failures, after which pgx closes the connection.
func (pgxDriver) Rollback(ctx context.Context, tx pgx.Tx) { _ = tx.Rollback(ctx) }

func (pgxDriver) Exec(ctx context.Context, tx pgx.Tx, query string, args ...any) (int64, error) {
	tag, err := tx.Exec(ctx, query, args...)
	return tag.RowsAffected(), err
}

func (pgxDriver) Count(ctx context.Context, tx pgx.Tx, query string, args ...any) (n int64, err error) {
	err = tx.QueryRow(ctx, query, args...).Scan(&n)
	return n, err
}

func (d pgxDriver) QueryBytes(ctx context.Context, query string, args ...any) (value []byte, err error) {
	err = d.db.QueryRow(ctx, query, args...).Scan(&value)
	return value, err
}
