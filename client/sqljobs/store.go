package sqljobs

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs/internal/tables"
)

// Adapter connects a [Store] to a database library whose transactions have the type Tx. Queries have the database's own
// placeholders: $1 for PostgreSQL, and ? for the others.
type Adapter[Tx any] interface {
	// Transact calls f in a new transaction. It commits if f returns nil, and rolls back if f fails or panics.
	Transact(ctx context.Context, f func(Tx) error) error
	// InTransaction reports whether tx is a transaction. Some libraries use the same type for their pool.
	InTransaction(tx Tx) bool
	// Exec runs a statement and returns the number of rows that it has affected.
	Exec(ctx context.Context, tx Tx, query string, args []any) (affected int64, err error)
	// QueryRow scans the only row of a query into dest, as [sql.Row.Scan] does.
	QueryRow(ctx context.Context, tx Tx, query string, args []any, dest ...any) error
}

// Store enqueues jobs and applies effects once in transactions of any type.
type Store[Tx any] struct {
	jobs    *Jobs
	adapter Adapter[Tx]
	records tables.OnceTable[Tx]
}

// NewStore returns the Store for the adapter's database. It panics if d is not valid.
func NewStore[Tx any](d Dialect, adapter Adapter[Tx]) *Store[Tx] {
	jobs := New(d)
	return &Store[Tx]{jobs, adapter, tables.OnceTable[Tx]{Driver: adapter, SQL: jobs.sql}}
}

// WithMaxPayloadBytes returns a copy of s with another payload limit; see [Jobs.WithMaxPayloadBytes].
func (s *Store[Tx]) WithMaxPayloadBytes(n int) *Store[Tx] {
	return &Store[Tx]{s.jobs.WithMaxPayloadBytes(n), s.adapter, s.records}
}

// Enqueue inserts jobs into the outbox as part of tx; see [Jobs.EnqueueBatch].
func (s *Store[Tx]) Enqueue(ctx context.Context, tx Tx, jobs ...client.Job) error {
	return s.jobs.EnqueueBatch(ctx, adapted[Tx]{s.adapter, tx}, jobs)
}

// EnqueueInSequence inserts jobs that are created in order; see [Jobs.EnqueueInSequence].
func (s *Store[Tx]) EnqueueInSequence(ctx context.Context, tx Tx, key string, jobs ...client.Job) error {
	return s.jobs.EnqueueInSequence(ctx, adapted[Tx]{s.adapter, tx}, key, jobs...)
}

// Once calls f in a transaction that commits at most once for the execution; see [Jobs.Once]. On MySQL, f must return the error of a
// deadlock immediately, because its later statements would commit by themselves.
func (s *Store[Tx]) Once(ctx context.Context, e *client.Execution, f func(Tx) ([]byte, error)) ([]byte, error) {
	return s.records.Run(ctx, tables.OfExecution(ctx, e), f)
}

// OnceKey is like [Store.Once] for a business key; see [Jobs.OnceKey].
func (s *Store[Tx]) OnceKey(ctx context.Context, e *client.Execution, key string, f func(Tx) ([]byte, error)) ([]byte, error) {
	return s.records.Run(ctx, tables.OfKey(e, key), f)
}

// adapted implements Execer.
type adapted[Tx any] struct {
	adapter Adapter[Tx]
	tx      Tx
}

func (a adapted[Tx]) InTransaction() bool { return a.adapter.InTransaction(a.tx) }

func (a adapted[Tx]) Unwrap() any { return a.tx }

func (a adapted[Tx]) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	n, err := a.adapter.Exec(ctx, a.tx, query, args)
	return driver.RowsAffected(n), err
}
