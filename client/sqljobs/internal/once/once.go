// Package once commits a function's database changes at most once for an id. Packages sqljobs and pgxjobs adapt it to their drivers.
// It keeps no state outside the database.
package once

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs/internal/dialect"
)

const (
	maxIDBytes = 512
	// keyPrefix separates business keys from execution ids, which contain no slash.
	keyPrefix = "key/"
	// updateResult matches no row if the transaction was rolled back meanwhile, as MySQL does after a deadlock whose error the function
	// ignores. Committing then would apply the function's later changes without a record.
	updateResult = "UPDATE carillon_once SET result = ? WHERE id = ? AND result = '" + dialect.Unfinished + "'"
	// countUnfinished returns 0 in the same case.
	countUnfinished = "SELECT COUNT(*) FROM carillon_once WHERE id = ? AND result = '" + dialect.Unfinished + "'"
)

// Driver is a database whose transactions have the type Tx.
type Driver[Tx any] interface {
	Begin(ctx context.Context) (Tx, error)
	Exec(ctx context.Context, tx Tx, query string, args ...any) (affected int64, err error)
	Count(ctx context.Context, tx Tx, query string, args ...any) (int64, error)
	Commit(ctx context.Context, tx Tx) error
	// Rollback does nothing to a transaction that has ended.
	Rollback(ctx context.Context, tx Tx)
	// QueryBytes reads one value, after the transaction has ended.
	QueryBytes(ctx context.Context, query string, args ...any) ([]byte, error)
}

// Record identifies an effect. The fencing number is stored only as a record of which delivery committed.
type Record struct {
	id      string
	fencing uint64
}

// OfExecution identifies the effect of an execution.
func OfExecution(e *client.Execution) Record { return Record{e.ID, e.FencingNumber} }

// OfKey identifies an effect by a business key.
func OfKey(e *client.Execution, key string) Record { return Record{keyPrefix + key, e.FencingNumber} }

func (r Record) validate() error {
	key := strings.TrimPrefix(r.id, keyPrefix)
	switch {
	case key == "":
		return errors.New("once: the key or execution id is empty")
	case len(r.id) > maxIDBytes:
		return fmt.Errorf("once: the key has %d bytes; at most %d are allowed", len(key), maxIDBytes-len(keyPrefix))
	case !utf8.ValidString(key) || strings.ContainsRune(key, 0):
		return fmt.Errorf("once: the key %q must be valid UTF-8 without NUL characters", key)
	}
	return nil
}

// Run calls f in a transaction that also stores the record and f's result. If the record exists, it returns the stored result instead.
//
// The record is inserted first, so a concurrent delivery waits on its primary key until this transaction ends.
func Run[Tx any](ctx context.Context, db Driver[Tx], d *dialect.SQL, r Record, f func(Tx) ([]byte, error)) ([]byte, error) {
	if err := r.validate(); err != nil {
		return nil, client.NonRetryable(err)
	}
	tx, err := db.Begin(ctx)
	if err != nil {
		return nil, fmt.Errorf("once: begin transaction: %w", err)
	}
	defer db.Rollback(ctx, tx)
	inserted, err := db.Exec(ctx, tx, d.Bind(d.InsertOnce), r.id, int64(r.fencing))
	if err != nil {
		return nil, fmt.Errorf("once: insert into carillon_once: %w", err)
	}
	if inserted == 0 {
		db.Rollback(ctx, tx) // its snapshot may be older than the other delivery's commit
		return storedResult(ctx, db, d, r)
	}
	result, err := apply(ctx, db, tx, d, r, f)
	if err != nil {
		return nil, err
	}
	if err := db.Commit(ctx, tx); err != nil {
		return nil, fmt.Errorf("once: commit: %w", err)
	}
	return result, nil
}

// apply calls f and stores its result in the record.
//
// Except on MySQL, where autocommit is off, each statement after a rollback commits by itself. A retry would repeat those statements,
// so any failure is non-retryable once the record is gone.
func apply[Tx any](ctx context.Context, db Driver[Tx], tx Tx, d *dialect.SQL, r Record, f func(Tx) ([]byte, error)) (result []byte, err error) {
	isStored := false
	defer func() {
		if isStored || d == dialect.MySQL {
			return
		}
		// The query fails if PostgreSQL has aborted the transaction, which then commits nothing.
		if n, countErr := db.Count(ctx, tx, d.Bind(countUnfinished), r.id); countErr != nil || n > 0 {
			return
		}
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
		// The cause is not wrapped, because a snooze would take precedence.
		err = client.NonRetryable(fmt.Errorf(
			"once: not retried, because the function's changes after a rollback may have been committed; check them: %v", err))
	}()
	switch result, err = f(tx); {
	case err != nil:
		return nil, err
	case len(result) > client.MaxResult:
		return nil, client.NonRetryable(fmt.Errorf("once: rolled back, because the result has %d bytes; at most %d are allowed",
			len(result), client.MaxResult))
	case string(result) == dialect.Unfinished:
		return nil, client.NonRetryable(fmt.Errorf("once: rolled back, because the result %s is reserved", result))
	}
	switch updated, err := db.Exec(ctx, tx, d.Bind(updateResult), result, r.id); {
	case err != nil:
		return nil, fmt.Errorf("once: store the result: %w", err)
	case updated != 1:
		return nil, errors.New("once: the transaction ended while the function was running")
	}
	isStored = true
	return result, nil
}

func storedResult[Tx any](ctx context.Context, db Driver[Tx], d *dialect.SQL, r Record) ([]byte, error) {
	result, err := db.QueryBytes(ctx, d.Bind("SELECT result FROM carillon_once WHERE id = ?"), r.id)
	switch {
	case err != nil:
		return nil, fmt.Errorf("once: read the stored result: %w", err)
	case string(result) == dialect.Unfinished:
		return nil, client.NonRetryable(fmt.Errorf(
			"once: the function committed by itself and did not finish; check its changes and the row %q of carillon_once", r.id))
	}
	return result, nil
}
