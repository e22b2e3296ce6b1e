package sqljobs_test

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// effect returns a function for Once that adds a row to the table effects.
func (f *fixture) effect(result []byte, err error) func(*sql.Tx) ([]byte, error) {
	f.exec("CREATE TABLE IF NOT EXISTS effects (n INTEGER)")
	return func(tx *sql.Tx) ([]byte, error) {
		_, execErr := tx.Exec("INSERT INTO effects VALUES (1)")
		return result, errors.Join(err, execErr)
	}
}

func (f *fixture) expectEffects(want int) {
	f.Helper()
	if got := f.count("effects"); got != want {
		f.Errorf("%d effects are committed, want %d", got, want)
	}
}

func TestRacingDeliveriesCommitOneEffectAndAllReturnItsResult(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		const deliveries = 4
		var results [deliveries][]byte
		var racing sync.WaitGroup
		effect := f.effect(nil, nil)
		for i := range deliveries {
			racing.Go(func() {
				var err error
				results[i], err = f.jobs.Once(f.Context(), f.db, &client.Execution{ID: "raced", FencingNumber: uint64(i)}, func(tx *sql.Tx) ([]byte, error) {
					for f.db.Stats().InUse < deliveries && f.Context().Err() == nil { // until all have begun their transactions
						time.Sleep(time.Millisecond)
					}
					_, err := effect(tx)
					return []byte{0xff, 0, byte(i)}, err
				})
				if err != nil {
					f.Error(err)
				}
			})
		}
		racing.Wait()
		f.expectEffects(1)
		var winner byte
		f.must(f.db.QueryRow("SELECT fencing FROM carillon_once").Scan(&winner))
		for _, result := range results {
			if !bytes.Equal(result, []byte{0xff, 0, winner}) {
				f.Errorf("the results are %v, and delivery %d committed", results, winner)
			}
		}
	})
}

func TestAFailureOrPanicRollsBackAndTheNextAttemptRuns(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		e, failure := &client.Execution{ID: "retried", FencingNumber: 1<<64 - 1}, errors.New("no funds")
		if _, err := f.jobs.Once(f.Context(), f.db, e, f.effect(nil, failure)); !errors.Is(err, failure) {
			f.Errorf("Once returned %v", err)
		}
		effect := f.effect(nil, nil)
		func() {
			defer func() { _ = recover() }()
			_, _ = f.jobs.Once(f.Context(), f.db, e, func(tx *sql.Tx) ([]byte, error) { panic(fmt.Sprint(effect(tx))) })
		}()
		f.expectEffects(0)
		for _, e := range []*client.Execution{e, {ID: e.ID}} {
			if result, err := f.jobs.Once(f.Context(), f.db, e, effect); len(result) > 0 || err != nil {
				f.Errorf("Once returned %q, %v", result, err)
			}
		}
		f.expectEffects(1)
	})
}

func TestARollbackInsideTheFunctionFailsTheAttempt(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		f.db.SetMaxOpenConns(1)
		e, effect := &client.Execution{ID: "deadlocked"}, f.effect(nil, nil)
		_, err := f.jobs.Once(f.Context(), f.db, e, func(tx *sql.Tx) ([]byte, error) {
			_, err := tx.Exec("ROLLBACK")
			if f.must(err); f.dialect == sqljobs.MySQL { // which does the same after a deadlock, and lets the function continue
				return effect(tx)
			}
			return nil, nil
		})
		if err == nil || !strings.Contains(err.Error(), "the transaction ended") {
			f.Errorf("Once returned %v", err)
		}
		f.expectEffects(0)
		_, err = f.jobs.Once(f.Context(), f.db, e, effect)
		f.must(err)
		f.expectEffects(1)
		if f.dialect == sqljobs.MySQL && f.count("effects WHERE @@autocommit") != 1 {
			f.Error("the connection went back to the pool without autocommit")
		}
	})
}

func TestChangesThatCommitAfterARollbackAreNotRepeated(t *testing.T) {
	onDatabases(t, []sqljobs.Dialect{sqljobs.PostgreSQL, sqljobs.SQLite}, func(f *fixture) {
		effect, rollback := f.effect(nil, nil), "ROLLBACK"
		if f.dialect == sqljobs.SQLite {
			rollback = "INSERT OR ROLLBACK INTO carillon_once (id, fencing) SELECT id, fencing FROM carillon_once"
		}
		f.server().Work(client.WorkerConfig{Queues: []string{"mail"}}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			return f.jobs.Once(ctx, f.db, e, func(tx *sql.Tx) ([]byte, error) {
				_, _ = tx.Exec(rollback)
				_, err := effect(tx)
				switch string(e.Payload) {
				case "fails":
					return nil, errors.New("declined")
				case "snoozes":
					return nil, client.SnoozeFor(time.Second)
				case "panics":
					panic("declined")
				}
				return nil, err
			})
		})
		for i, name := range []string{"succeeds", "fails", "snoozes", "panics"} {
			_, err := f.server().Client().Create(f.Context(), named(name))
			f.must(err)
			f.server().Advance(time.Minute)
			f.expectEffects(i + 1)
		}
	})
}

func TestAFunctionThatCommitsAndThenFailsDoesNotCountAsDone(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		e, effect := &client.Execution{ID: "partial"}, f.effect(nil, nil)
		for _, want := range []string{"declined", "committed by itself and did not finish"} {
			_, err := f.jobs.Once(f.Context(), f.db, e, func(tx *sql.Tx) ([]byte, error) {
				_, effectErr := effect(tx)
				_, commitErr := tx.Exec("COMMIT")
				return nil, errors.Join(effectErr, commitErr, errors.New("declined"))
			})
			if err == nil || !strings.Contains(err.Error(), want) {
				f.Errorf("Once returned %v, want %q", err, want)
			}
		}
		_, err := f.jobs.Once(f.Context(), f.db, &client.Execution{ID: "reserved"}, f.effect([]byte("[carillon: unfinished]"), nil))
		if err == nil || !strings.Contains(err.Error(), "is reserved") {
			f.Errorf("Once returned %v", err)
		}
		f.expectEffects(1)
	})
}

func TestKeysAreExactAndSeparateFromExecutionIDs(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		long := strings.Repeat("x", 507)
		keys := []string{"a", "A", "a ", "á", long + "1", long + "2"}
		for i := range 2 * len(keys) {
			key := keys[i%len(keys)]
			result, err := f.jobs.OnceKey(f.Context(), f.db, &client.Execution{ID: fmt.Sprint(i)}, key, f.effect([]byte(key), nil))
			if string(result) != key || err != nil {
				f.Errorf("key %q returned %q, %v", key, result, err)
			}
		}
		for _, id := range []string{"a", "A"} {
			_, err := f.jobs.Once(f.Context(), f.db, &client.Execution{ID: id}, f.effect(nil, nil))
			f.must(err)
		}
		for _, key := range []string{"", long + "12", "\xff", "a\x00"} {
			if _, err := f.jobs.OnceKey(f.Context(), f.db, &client.Execution{ID: "a"}, key, f.effect(nil, nil)); err == nil {
				f.Errorf("key %q was accepted", key)
			}
		}
		f.expectEffects(len(keys) + 2)
	})
}

func TestAResultAboveTheLimitIsRolledBackAndNotRetried(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		for range 2 {
			result, err := f.jobs.Once(f.Context(), f.db, &client.Execution{ID: "largest"}, f.effect(make([]byte, client.MaxResult), nil))
			if len(result) != client.MaxResult || err != nil {
				f.Errorf("Once returned %d bytes, %v", len(result), err)
			}
		}
		tooLarge := f.effect(make([]byte, client.MaxResult+1), nil)
		f.server().Work(client.WorkerConfig{Queues: []string{"mail"}}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			return f.jobs.Once(ctx, f.db, e, tooLarge)
		})
		_, err := f.server().Client().Create(f.Context(), named("too large"))
		f.must(err)
		f.server().Advance(time.Hour)
		attempts := 0
		for e, err := range f.server().Client().ListExecutions(f.Context(), &carillonv1.ListExecutionsRequest{}) {
			f.must(err)
			if attempts += len(e.GetAttempts()); e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_DEAD {
				f.Errorf("the execution is %v", e)
			}
		}
		if f.expectEffects(1); attempts != 1 {
			f.Errorf("there were %d attempts", attempts)
		}
	})
}

func TestPruneOnceDeletesOnlyOldRecords(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		var values []string
		for i := range 1001 {
			values = append(values, fmt.Sprintf("('old%d', 1)", i))
		}
		f.exec("INSERT INTO carillon_once (id, fencing) VALUES %s", strings.Join(values, ","))
		f.exec("UPDATE carillon_once SET created_at = created_at - %d", (100 * 24 * time.Hour).Milliseconds())
		f.exec("INSERT INTO carillon_once (id, fencing) VALUES ('new', 1)")
		if _, err := f.jobs.PruneOnce(f.Context(), f.db, 0); err == nil {
			f.Error("an age of 0 was accepted")
		}
		if n, err := f.jobs.PruneOnce(f.Context(), f.db, 99*24*time.Hour); n != 1001 || err != nil || f.count("carillon_once") != 1 {
			f.Errorf("pruned %d records: %v", n, err)
		}
	})
}
