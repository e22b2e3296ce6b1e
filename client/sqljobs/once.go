package sqljobs

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs/internal/tables"
)

// Once calls f in a transaction that commits at most once for the execution, and returns f's result. Later deliveries get the stored
// result without a call of f, and a concurrent one waits for the first. The first commit wins, even if its worker has lost its lease.
//
// If f returns an error or panics, the transaction is rolled back and the next attempt calls f again. A result larger than
// [client.MaxResult] is rolled back with a non-retryable error. The function's effects outside the transaction may be repeated.
//
// An execution has one record in each database, so a second call after a successful one fails with a non-retryable error. A call that
// has failed may be repeated. Use [Jobs.OnceKey] for several effects. With the context that durable.Run gives its function, the record
// belongs to that step instead, so each durable step can call Once.
//
// The function must not end the transaction itself. On PostgreSQL and SQLite, statements after a rollback commit by themselves, so
// the error is then non-retryable.
func (j *Jobs) Once(ctx context.Context, db *sql.DB, e *client.Execution, f func(*sql.Tx) ([]byte, error)) ([]byte, error) {
	return j.runOnce(ctx, db, tables.OfExecution(ctx, e), f)
}

// OnceKey is like [Jobs.Once], but commits at most once for a business key such as "refund/42", whichever execution runs. The key
// is 1 to 508 bytes of UTF-8, and is shared by all tenants and queues.
func (j *Jobs) OnceKey(ctx context.Context, db *sql.DB, e *client.Execution, key string, f func(*sql.Tx) ([]byte, error)) ([]byte, error) {
	return j.runOnce(ctx, db, tables.OfKey(e, key), f)
}

// runOnce turns MySQL's autocommit off meanwhile. A deadlock ends the transaction there, and if f ignored the error, each of its later
// statements would otherwise commit by itself.
func (j *Jobs) runOnce(ctx context.Context, db *sql.DB, r tables.OnceRecord, f func(*sql.Tx) ([]byte, error)) ([]byte, error) {
	records := tables.OnceTable[*sql.Tx]{Driver: sqlDriver{db}, SQL: j.sql}
	if j.sql != tables.MySQL {
		return records.Run(ctx, r, f)
	}
	conn, err := db.Conn(ctx)
	if err != nil {
		return nil, fmt.Errorf("once: connect: %w", err)
	}
	defer conn.Close()
	var autocommits bool
	if err := conn.QueryRowContext(ctx, "SELECT @@autocommit").Scan(&autocommits); err != nil {
		return nil, fmt.Errorf("once: read autocommit: %w", err)
	}
	if autocommits {
		defer restoreAutocommit(ctx, conn)
		if _, err := conn.ExecContext(ctx, "SET autocommit = 0"); err != nil {
			return nil, fmt.Errorf("once: turn autocommit off: %w", err)
		}
	}
	records.Driver, records.IsAutocommitOff = sqlDriver{conn}, true
	return records.Run(ctx, r, f)
}

// restoreAutocommit turns autocommit on, or else discards the connection. After a cancellation, database/sql may not have rolled back
// yet, and turning it on would commit.
func restoreAutocommit(ctx context.Context, conn *sql.Conn) {
	err := ctx.Err()
	if err == nil {
		_, err = conn.ExecContext(ctx, "SET autocommit = 1")
	}
	if err != nil {
		_ = conn.Raw(func(any) error { return driver.ErrBadConn })
	}
}

// PruneOnce deletes the records of [Jobs.Once] and [Jobs.OnceKey] that are older than age, in small batches, and returns their number.
// An execution that is delivered after its record was deleted takes effect again, so age must exceed all retries, the retention of dead
// letters, and the age of any backup that may be restored.
func (j *Jobs) PruneOnce(ctx context.Context, db Execer, age time.Duration) (deleted int64, err error) {
	if age < time.Millisecond {
		return 0, fmt.Errorf("prune carillon_once: the age must be at least 1ms, is %s", age)
	}
	for {
		n, err := affected(db.ExecContext(ctx, j.sql.Bind(j.sql.PruneOnce), age.Milliseconds()))
		if err != nil {
			return deleted, fmt.Errorf("prune carillon_once: %w", err)
		}
		if deleted += n; n == 0 {
			return deleted, nil
		}
	}
}

func affected(result sql.Result, err error) (int64, error) {
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

// sqlDriver implements tables.OnceDriver for database/sql.
type sqlDriver struct{ db poolOrConn }

type poolOrConn interface {
	BeginTx(ctx context.Context, options *sql.TxOptions) (*sql.Tx, error)
}

func (d sqlDriver) Transact(ctx context.Context, f func(*sql.Tx) error) error {
	return transact(ctx, d.db, nil, f)
}

func (sqlDriver) Exec(ctx context.Context, tx *sql.Tx, query string, args []any) (int64, error) {
	return affected(tx.ExecContext(ctx, query, args...))
}

func (sqlDriver) QueryRow(ctx context.Context, tx *sql.Tx, query string, args []any, dest ...any) error {
	return tx.QueryRowContext(ctx, query, args...).Scan(dest...)
}

// transact calls f in a transaction, which it commits unless f fails.
func transact(ctx context.Context, db poolOrConn, options *sql.TxOptions, f func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, options)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if err := f(tx); err != nil {
		return err
	}
	return tx.Commit()
}
