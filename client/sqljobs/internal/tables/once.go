package tables

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/internal/journal"
)

// This file commits a function's database changes at most once for an id. Packages sqljobs and pgxjobs adapt it to their drivers. It is
// safe for concurrent use.

const (
	maxIDBytes = 512
	// keyPrefix separates business keys from execution ids, which contain no slash.
	keyPrefix = "key/"
	// updateResult matches no row if the transaction was rolled back meanwhile, as MySQL does after a deadlock whose error the function
	// ignores. Committing then would apply the function's later changes without a record.
	updateResult = "UPDATE carillon_once SET result = ? WHERE id = ? AND result = '" + Unfinished + "'"
	// countUnfinished returns 0 in the same case.
	countUnfinished = "SELECT COUNT(*) FROM carillon_once WHERE id = ? AND result = '" + Unfinished + "'"
	// mysqlDeadlock is in the text of the error with which MySQL rolls a transaction back. This package imports no driver.
	mysqlDeadlock = "Error 1213"
)

// OnceDriver is the part of sqljobs.Adapter that this package needs.
type OnceDriver[Tx any] interface {
	Transact(ctx context.Context, f func(Tx) error) error
	Exec(ctx context.Context, tx Tx, query string, args []any) (affected int64, err error)
	QueryRow(ctx context.Context, tx Tx, query string, args []any, dest ...any) error
}

// OnceTable is carillon_once in a database whose transactions have the type Tx.
type OnceTable[Tx any] struct {
	Driver OnceDriver[Tx]
	SQL    *SQL
	// IsAutocommitOff means that statements after a rollback do not commit by themselves.
	IsAutocommitOff bool
}

// OnceRecord identifies an effect. The fencing number records which delivery committed.
type OnceRecord struct {
	id      string
	fencing uint64
	calls   *calls
}

// OfExecution identifies the effect of an execution, or of the durable step whose function ctx belongs to.
func OfExecution(ctx context.Context, e *client.Execution) OnceRecord {
	if step := journal.Running(ctx); step != nil {
		return OnceRecord{keyPrefix + step.Key(), e.FencingNumber, callsOf(e, step)}
	}
	return OnceRecord{e.ID, e.FencingNumber, callsOf(e, nil)}
}

// OfKey identifies an effect by a business key. Repeating a key is deliberate, so earlier calls are not considered.
func OfKey(e *client.Execution, key string) OnceRecord {
	return OnceRecord{keyPrefix + key, e.FencingNumber, new(calls)}
}

func (r OnceRecord) validate() error {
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

// errRecordExists rolls back a transaction that has nothing to do.
var errRecordExists = errors.New("once: the record exists")

// Run calls f in a transaction that also stores the record and f's result. If the record exists, it returns the stored result instead.
//
// The record is inserted first, so a concurrent delivery waits on its primary key until this transaction ends.
func (t OnceTable[Tx]) Run(ctx context.Context, r OnceRecord, f func(Tx) ([]byte, error)) (result []byte, err error) {
	if err := r.validate(); err != nil {
		return nil, client.NonRetryable(err)
	}
	var hasBegun bool
	var failure error
	err = t.Driver.Transact(ctx, func(tx Tx) error {
		hasBegun = true
		if failure = t.insert(ctx, tx, r); failure != nil {
			return failure
		}
		if result, failure = t.apply(ctx, tx, r, f); failure == nil {
			r.calls.commits.Add(1)
		}
		return failure
	})
	switch {
	case failure == errRecordExists:
		return t.replay(ctx, r)
	case failure != nil:
		return nil, failure
	case !hasBegun:
		return nil, fmt.Errorf("once: begin transaction: %w", err)
	case err != nil:
		r.calls.commits.Add(-1)
		return nil, fmt.Errorf("once: commit: %w", err)
	}
	return result, nil
}

func (t OnceTable[Tx]) insert(ctx context.Context, tx Tx, r OnceRecord) error {
	switch inserted, err := t.Driver.Exec(ctx, tx, t.SQL.Bind(t.SQL.InsertOnce), []any{r.id, int64(r.fencing)}); {
	case err != nil:
		return fmt.Errorf("once: insert into carillon_once: %w", err)
	case inserted == 0:
		return errRecordExists
	}
	return nil
}

// apply calls f and stores its result in the record.
//
// Unless autocommit is off, each statement after a rollback commits by itself. A retry would repeat those statements, so any failure
// is non-retryable once the record is gone.
func (t OnceTable[Tx]) apply(ctx context.Context, tx Tx, r OnceRecord, f func(Tx) ([]byte, error)) (result []byte, err error) {
	isStored := false
	defer func() {
		if isStored || t.IsAutocommitOff {
			return
		}
		// The query fails if PostgreSQL has aborted the transaction, which then commits nothing.
		var n int64
		if t.Driver.QueryRow(ctx, tx, t.SQL.Bind(countUnfinished), []any{r.id}, &n) != nil || n > 0 {
			return
		}
		if t.SQL == MySQL && err != nil && strings.Contains(err.Error(), mysqlDeadlock) {
			return // the function stopped at the rollback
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
	case string(result) == Unfinished:
		return nil, client.NonRetryable(fmt.Errorf("once: rolled back, because the result %s is reserved", result))
	}
	switch updated, err := t.Driver.Exec(ctx, tx, t.SQL.Bind(updateResult), []any{result, r.id}); {
	case err != nil:
		return nil, fmt.Errorf("once: store the result: %w", err)
	case updated != 1:
		return nil, errors.New("once: the transaction ended while the function was running")
	}
	isStored = true
	return result, nil
}

// replay returns the stored result. It uses a new transaction, whose snapshot includes the other delivery's commit.
func (t OnceTable[Tx]) replay(ctx context.Context, r OnceRecord) (result []byte, err error) {
	var fencing int64
	var identity string
	query := t.SQL.Bind("SELECT result, fencing, " + t.SQL.OnceIdentity + " FROM carillon_once WHERE id = ?")
	err = t.Driver.Transact(ctx, func(tx Tx) error {
		return t.Driver.QueryRow(ctx, tx, query, []any{r.id}, &result, &fencing, &identity)
	})
	switch {
	case err != nil:
		return nil, fmt.Errorf("once: read the stored result: %w", err)
	case string(result) == Unfinished:
		return nil, client.NonRetryable(fmt.Errorf(
			"once: the function committed by itself and did not finish; check its changes and the row %q of carillon_once", r.id))
	case r.calls.noteReplay(identity, uint64(fencing) == r.fencing):
		return nil, client.NonRetryable(errRepeated)
	}
	return result, nil
}
