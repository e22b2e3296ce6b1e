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

func TestASecondOnceOnTheSameDatabaseWarnsOrFails(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		ctx, strict, effect := f.Context(), f.jobs.Strict(), f.effect([]byte("debited"), nil)
		other, _ := testdb.New(f.T, string(f.dialect))
		f.must(f.jobs.CreateTables(ctx, other))
		for delivery := range 2 { // the second one replays
			e := &client.Execution{ID: "transfer", FencingNumber: uint64(delivery)}
			if delivery == 0 {
				_, _ = strict.Once(ctx, f.db, e, f.effect(nil, errors.New("try again")))
			}
			_, err := strict.Once(ctx, f.db, e, effect)
			f.must(err)
			_, err = strict.Once(ctx, other, e, func(*sql.Tx) ([]byte, error) { return []byte("debited"), nil })
			f.must(err)
			for range 2 {
				_, err = strict.OnceKey(ctx, f.db, e, "credit", effect)
				f.must(err)
			}
			if result, err := f.jobs.Once(ctx, f.db, e, effect); string(result) != "debited" || f.log.count(secondOnce) != delivery+1 {
				f.Errorf("delivery %d: got %q, %v and %d warnings", delivery, result, err, f.log.count(secondOnce))
			}
			if _, err := strict.Once(ctx, f.db, e, effect); err == nil || !strings.Contains(err.Error(), secondOnce) {
				f.Errorf("delivery %d: the strict call returned %v", delivery, err)
			}
		}
		f.expectEffects(2)
	})
}

func TestEnqueueOutsideATransactionWarnsOnceOrFails(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		ctx, tx := f.Context(), f.begin()
		f.must(errors.Join(f.jobs.Enqueue(ctx, tx, client.Job{}), f.jobs.Strict().Enqueue(ctx, tx, client.Job{}), tx.Commit()))
		conn, err := f.db.Conn(ctx)
		f.must(err)
		defer conn.Close()
		for _, db := range []sqljobs.Execer{f.db, conn, struct{ *sql.DB }{f.db}} {
			f.must(f.jobs.Enqueue(ctx, db, client.Job{}))
			if err := f.jobs.Strict().Enqueue(ctx, db, client.Job{}); !errors.Is(err, client.ErrInvalid) {
				f.Errorf("%T: the strict call returned %v", db, err)
			}
		}
		if rows, warnings := f.count("carillon_outbox"), f.log.count("outside a transaction"); rows != 5 || warnings != 1 {
			f.Errorf("there are %d rows and %d warnings", rows, warnings)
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

func TestAStoreWorksWithAnyTransactionTypeAndIsStrict(t *testing.T) {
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
			_, errs[3] = store.OnceKey(ctx, e, "key", func(s session) ([]byte, error) { return nil, store.EnqueueInSequence(ctx, s, "a", client.Job{}) })
			attempts <- errs
			return nil, errs[2]
		})
		_, err := f.server().Client().Create(f.Context(), named("job"))
		f.must(err)
		f.server().Advance(time.Minute)
		errs := <-attempts
		if !errors.Is(errs[0], lost) || errs[1] != nil || errs[2] == nil || errs[3] != nil || len(attempts) > 0 || f.count("carillon_outbox") != 2 {
			f.Errorf("the calls returned %v, with %d retries and %d rows", errs, len(attempts), f.count("carillon_outbox"))
		}
	})
}
