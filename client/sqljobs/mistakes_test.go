package sqljobs_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
	"github.com/carillon-scheduler/carillon/internal/testutil/testdb"
)

const secondOnce = "second Once without a key"

func TestASecondOnceOnTheSameDatabaseFails(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		ctx, effect := f.Context(), f.effect([]byte("debited"), nil)
		other, _ := testdb.New(f.T, string(f.dialect))
		f.must(f.jobs.CreateTables(ctx, other))
		for delivery := range 2 { // the second one replays
			e := &client.Execution{ID: "transfer", FencingNumber: uint64(delivery)}
			if delivery == 0 {
				_, _ = f.jobs.Once(ctx, f.db, e, f.effect(nil, errors.New("try again")))
			}
			_, err := f.jobs.Once(ctx, f.db, e, effect)
			f.must(err)
			_, err = f.jobs.Once(ctx, other, e, func(*sql.Tx) ([]byte, error) { return []byte("debited"), nil })
			f.must(err)
			for range 2 {
				_, err = f.jobs.OnceKey(ctx, f.db, e, "credit", effect)
				f.must(err)
			}
			if _, err := f.jobs.Once(ctx, f.db, e, effect); err == nil || !strings.Contains(err.Error(), secondOnce) {
				f.Errorf("delivery %d: the second call returned %v", delivery, err)
			}
		}
		f.expectEffects(2)
	})
}

func TestEnqueueOutsideATransactionFails(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		ctx, tx := f.Context(), f.begin()
		f.must(errors.Join(f.jobs.Enqueue(ctx, tx, client.Job{}), tx.Commit()))
		if err := f.jobs.Enqueue(ctx, tx, client.Job{}); !errors.Is(err, sql.ErrTxDone) {
			f.Errorf("after the commit, Enqueue returned %v", err)
		}
		conn, err := f.db.Conn(ctx)
		f.must(err)
		defer conn.Close()
		for _, db := range []sqljobs.Execer{f.db, conn, struct{ *sql.DB }{f.db}} {
			if err := f.jobs.Enqueue(ctx, db, client.Job{}); !errors.Is(err, client.ErrInvalid) {
				f.Errorf("%T: Enqueue returned %v", db, err)
			}
		}
		if rows := f.count("carillon_outbox"); rows != 1 {
			f.Errorf("there are %d rows, want 1", rows)
		}
	})
}

// session is a library's type for both its pool and its transactions.
type session struct{ tx *sql.Tx }

type sessionAdapter struct {
	db *sql.DB
	// afterCommit is returned once, as if the response to a commit had been lost.
	afterCommit error
}

func (a *sessionAdapter) Transact(ctx context.Context, f func(session) error) error {
	tx, err := a.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err = f(session{tx}); err == nil {
		err, a.afterCommit = errors.Join(tx.Commit(), a.afterCommit), nil
	}
	return err
}

func (*sessionAdapter) InTransaction(s session) bool { return s.tx != nil }

func (*sessionAdapter) Exec(ctx context.Context, s session, query string, args []any) (int64, error) {
	result, err := s.tx.ExecContext(ctx, query, args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func (*sessionAdapter) QueryRow(ctx context.Context, s session, query string, args []any, dest ...any) error {
	return s.tx.QueryRowContext(ctx, query, args...).Scan(dest...)
}

func TestAFailedCommitInAnotherDatabaseDoesNotHideASecondOnce(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		ctx, e, lost := f.Context(), &client.Execution{ID: "transfer"}, errors.New("connection lost")
		other, _ := testdb.New(f.T, string(f.dialect))
		f.must(f.jobs.CreateTables(ctx, other))
		_, err := f.jobs.Once(ctx, f.db, e, f.effect(nil, nil))
		f.must(err)
		store := sqljobs.NewStore(f.dialect, &sessionAdapter{other, lost})
		if _, err := store.Once(ctx, e, func(session) ([]byte, error) { return nil, nil }); !errors.Is(err, lost) {
			f.Errorf("the call on the other database returned %v", err)
		}
		if _, err := f.jobs.Once(ctx, f.db, e, f.effect(nil, nil)); err == nil || !strings.Contains(err.Error(), secondOnce) {
			f.Errorf("the second call returned %v", err)
		}
	})
}

func TestAStoreWorksWithAnyTransactionType(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		lost := errors.New("connection lost")
		store := sqljobs.NewStore(f.dialect, &sessionAdapter{f.db, lost})
		if err := store.Enqueue(f.Context(), session{}, client.Job{}); !errors.Is(err, client.ErrInvalid) {
			f.Errorf("outside a transaction, Enqueue returned %v", err)
		}
		attempts := make(chan [4]error, 5)
		f.server().Work(client.WorkerConfig{Queues: []string{"mail"}}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			var errs [4]error
			for i := range 3 {
				_, errs[i] = store.Once(ctx, e, func(s session) ([]byte, error) { return nil, store.Enqueue(ctx, s, client.Job{}) })
			}
			_, errs[3] = store.OnceKey(ctx, e, "key", func(s session) ([]byte, error) {
				return nil, store.EnqueueInSequence(ctx, s, "a", client.Job{})
			})
			attempts <- errs
			return nil, errs[2]
		})
		_, err := f.server().Client().Create(f.Context(), named("job"))
		f.must(err)
		f.server().Advance(time.Minute)
		errs := <-attempts
		rows := f.count("carillon_outbox")
		if !errors.Is(errs[0], lost) || errs[1] != nil || errs[2] == nil || errs[3] != nil || len(attempts) > 0 || rows != 2 {
			f.Errorf("the calls returned %v, with %d retries and %d rows", errs, len(attempts), rows)
		}
	})
}
