//go:build databases

package pgxjobs_test

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
	"github.com/carillon-scheduler/carillon/client/sqljobs/pgxjobs"
	"github.com/carillon-scheduler/carillon/internal/base/dburl"
	"github.com/carillon-scheduler/carillon/internal/testutil/testdb"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestMain(m *testing.M) {
	defer testdb.Stop()
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newPool(t *testing.T) *pgxpool.Pool {
	_, url := testdb.New(t, dburl.PostgreSQL)
	pool, err := pgxpool.New(t.Context(), url)
	must(t, err)
	t.Cleanup(pool.Close)
	must(t, pgxjobs.CreateTables(t.Context(), pool))
	return pool
}

func count(t *testing.T, pool *pgxpool.Pool, table string) (n int) {
	t.Helper()
	must(t, pool.QueryRow(t.Context(), "SELECT COUNT(*) FROM "+table).Scan(&n))
	return n
}

// relayAll runs a relay on relayPool until the outbox is empty.
func relayAll(t *testing.T, relayPool, pool *pgxpool.Pool, server *clienttest.Server) {
	relay := sqljobs.New(sqljobs.PostgreSQL).NewRelay(stdlib.OpenDBFromPool(relayPool), server.Client(), sqljobs.RelayConfig{})
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if err := relay.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	testwait.Within(time.Minute).Until(t, "the rows are relayed", func() bool { return count(t, pool, "carillon_outbox") == 0 })
}

func TestOnlyCommittedJobsAreRelayed(t *testing.T) {
	ctx, pool, server, rollback := t.Context(), newPool(t), clienttest.Start(t), errors.New("roll back")
	for _, outcome := range []error{rollback, nil} {
		err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			must(t, pgxjobs.Enqueue(ctx, tx, client.Job{IdempotencyKey: "one"}))
			must(t, pgxjobs.EnqueueBatch(ctx, tx, make([]client.Job, 2)))
			must(t, pgxjobs.EnqueueInSequence(ctx, tx, "account", client.Job{}, client.Job{}))
			return outcome
		})
		if !errors.Is(err, outcome) {
			t.Fatal(err)
		}
	}
	relayAll(t, pool, pool, server)
	jobs := 0
	for _, err := range server.Client().ListJobs(ctx, &carillonv1.ListJobsRequest{}) {
		must(t, err)
		jobs++
	}
	if jobs != 5 {
		t.Errorf("the server has %d jobs, want 5", jobs)
	}
}

func TestEffectsCommitOnceUntilTheyArePruned(t *testing.T) {
	ctx, pool, e := t.Context(), newPool(t), &client.Execution{ID: "execution"}
	_, err := pool.Exec(ctx, "CREATE TABLE effects (n INTEGER)")
	must(t, err)
	effect := func(tx pgx.Tx) ([]byte, error) {
		_, err := tx.Exec(ctx, "INSERT INTO effects VALUES (1)")
		return []byte("done"), err
	}
	if _, err := pgxjobs.Once(ctx, pool, e, func(tx pgx.Tx) ([]byte, error) {
		_, _ = effect(tx)
		_, _ = tx.Exec(ctx, "SELECT 1/0") // aborts the transaction
		return nil, nil
	}); err == nil {
		t.Error("an aborted transaction was reported as committed")
	}
	var racing sync.WaitGroup
	for delivery := range 4 {
		racing.Go(func() {
			e := &client.Execution{ID: e.ID, FencingNumber: uint64(delivery)}
			byID, idErr := pgxjobs.Once(ctx, pool, e, effect)
			byKey, keyErr := pgxjobs.OnceKey(ctx, pool, e, "refund/42", effect)
			if string(byID) != "done" || string(byKey) != "done" {
				t.Errorf("got %q, %v and %q, %v", byID, idErr, byKey, keyErr)
			}
		})
	}
	if racing.Wait(); count(t, pool, "effects") != 2 {
		t.Errorf("%d effects are committed, want 2", count(t, pool, "effects"))
	}
	_, err = pool.Exec(ctx, "UPDATE carillon_once SET created_at = 0 WHERE id = 'execution'")
	must(t, err)
	if n, err := pgxjobs.PruneOnce(ctx, pool, 100*24*time.Hour); n != 1 || err != nil {
		t.Errorf("pruned %d records: %v", n, err)
	}
}

func TestEnqueueFailsOnlyOutsideATransaction(t *testing.T) {
	ctx, pool := t.Context(), newPool(t)
	conn, err := pool.Acquire(ctx)
	must(t, err)
	defer conn.Release()
	must(t, pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		return errors.Join(pgxjobs.Enqueue(ctx, tx, client.Job{}), pgxjobs.Enqueue(ctx, conn, client.Job{}), pgxjobs.Enqueue(ctx, conn.Conn(), client.Job{}))
	}))
	for _, db := range []pgxjobs.Execer{pool, conn, conn.Conn()} {
		if err := pgxjobs.Enqueue(ctx, db, client.Job{}); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("%T: Enqueue returned %v", db, err)
		}
	}
	if rows := count(t, pool, "carillon_outbox"); rows != 3 {
		t.Errorf("there are %d rows, want 3", rows)
	}
}

func TestASecondOnceIsRefused(t *testing.T) {
	ctx, pool, e := t.Context(), newPool(t), &client.Execution{ID: "execution"}
	store := pgxjobs.NewStore(pool)
	enqueue := func(tx pgx.Tx) ([]byte, error) { return nil, store.Enqueue(ctx, tx, client.Job{}) }
	_, err := store.Once(ctx, e, enqueue)
	must(t, err)
	if _, err := pgxjobs.Once(ctx, pool, e, enqueue); err == nil || count(t, pool, "carillon_outbox") != 1 {
		t.Errorf("the second call returned %v, and there are %d rows", err, count(t, pool, "carillon_outbox"))
	}
}

func TestARelayReplacesThePoolsReadOnlySessions(t *testing.T) {
	ctx, pool := t.Context(), newPool(t)
	must(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return pgxjobs.Enqueue(ctx, tx, client.Job{}) }))
	stale, err := pgxpool.NewWithConfig(ctx, pool.Config())
	must(t, err)
	t.Cleanup(stale.Close)
	_, err = stale.Exec(ctx, "SET default_transaction_read_only = on")
	must(t, err)
	relayAll(t, stale, pool, clienttest.Start(t))
}
