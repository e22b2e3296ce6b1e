package sqljobs

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/internal/jobtrace"
	"github.com/carillon-scheduler/carillon/client/internal/journal"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// One INSERT, and one batch of the relay, has at most this many rows and bytes of JSON.
const (
	maxBatchRows  = 500
	maxBatchBytes = 4 << 20
)

// Enqueue inserts a job into the outbox as part of tx. If tx commits, a [Relay] creates the job; a delay in its schedule counts from
// then. The job's idempotency key and the trace context of ctx are stored with it.
//
// It fails with [client.ErrInvalid] if tx is a pool or a connection, on which the row would commit by itself. In the function of a
// durable step, the transaction must end before the function returns.
//
// Jobs with the same tenant, queue and SequenceKey are created in the order of their rows, and therefore run in that order.
//
// A job that exceeds the server's limits, or whose options or steps contradict each other, fails with [client.ErrInvalid] and leaves
// tx usable; see also [Jobs.WithMaxPayloadBytes]. The relay parks a row that the server refuses for another reason.
//
// A job with the unique key of the handler that ctx belongs to fails with [client.ErrFailedPrecondition], because it would be dropped.
func (j *Jobs) Enqueue(ctx context.Context, tx Execer, job client.Job) error {
	return j.enqueue(ctx, tx, "", []client.Job{job})
}

// EnqueueBatch is like [Jobs.Enqueue] for any number of jobs, with few statements. If one is invalid, none is inserted.
func (j *Jobs) EnqueueBatch(ctx context.Context, tx Execer, jobs []client.Job) error {
	return j.enqueue(ctx, tx, "", jobs)
}

// EnqueueInSequence is like [Jobs.EnqueueBatch], but each job is created only after those that were inserted earlier with the same
// tenant, queue and key, which is 1 to 255 bytes of UTF-8. A parked row blocks the rest of its sequence. Only creation is ordered: the
// jobs may still run concurrently. To run them in order, set their SequenceKey instead. A job that has one must have the same key.
//
// To order the jobs of concurrent transactions, lock a common row, such as the account's, before calling it.
func (j *Jobs) EnqueueInSequence(ctx context.Context, tx Execer, key string, jobs ...client.Job) error {
	if err := checkSequenceKey(key); err != nil {
		return fmt.Errorf("enqueue: %w: %w", client.ErrInvalid, err)
	}
	return j.enqueue(ctx, tx, key, jobs)
}

func (j *Jobs) enqueue(ctx context.Context, tx Execer, sequenceKey string, jobs []client.Job) error {
	texts := make([]string, len(jobs))
	for i, job := range jobs {
		var err error
		if texts[i], err = j.encodeJob(ctx, job, sequenceKey); err != nil && len(jobs) == 1 {
			return fmt.Errorf("enqueue: %w", err)
		} else if err != nil {
			return fmt.Errorf("enqueue jobs[%d]: %w", i, err)
		}
	}
	if !isTransaction(tx) {
		return fmt.Errorf("enqueue: %w: outside a transaction, the job would commit separately from your data; "+
			"pass a transaction instead of a pool or connection, or create the job with Client.Create", client.ErrInvalid)
	}
	requireEndWithStep(ctx, tx)
	for next := 0; next < len(jobs); {
		var args []any
		rows := 0
		for size := 0; next < len(jobs) && rows < maxBatchRows && size+len(texts[next]) <= maxBatchBytes; next++ {
			args = append(args, texts[next], nullIfEmpty(jobs[next].IdempotencyKey), nullIfEmpty(cmp.Or(sequenceKey, jobs[next].SequenceKey)))
			rows, size = rows+1, size+len(texts[next])
		}
		insert := "INSERT INTO carillon_outbox (job, idempotency_key, sequence_key) VALUES (?, ?, ?)" + strings.Repeat(", (?, ?, ?)", rows-1)
		if _, err := tx.ExecContext(ctx, j.sql.Bind(insert), args...); err != nil {
			return fmt.Errorf("enqueue: insert into carillon_outbox: %w", err)
		}
	}
	return nil
}

// requireEndWithStep fails the running durable step, if there is one, unless tx has ended when the step's function returns. Otherwise
// the step would stay recorded although a rollback removes its job.
//
// It checks only types with a Commit method. They refuse statements after their end, whereas a connection may have been reused by then.
func requireEndWithStep(ctx context.Context, tx Execer) {
	step := journal.Running(ctx)
	if step == nil {
		return
	}
	var own any = tx
	if wrapper, ok := tx.(interface{ Unwrap() any }); ok {
		own = wrapper.Unwrap()
	}
	switch own.(type) {
	case driver.Tx, interface{ Commit(context.Context) error }:
		step.CheckBeforeRecording(func() error {
			if _, err := tx.ExecContext(context.WithoutCancel(ctx), "SELECT 1"); err != nil {
				return nil
			}
			return fmt.Errorf("its function has enqueued a job in an open transaction (%T), whose rollback would not undo the recorded step; "+
				"begin and commit the transaction inside the function", own)
		})
	}
}

// isTransaction recognizes pools and connections by their methods, which wrappers inherit. It trusts unknown types.
func isTransaction(tx Execer) bool {
	switch tx := tx.(type) {
	case interface{ InTransaction() bool }:
		return tx.InTransaction()
	case driver.Tx:
		return true
	case poolOrConn, interface{ PingContext(context.Context) error }:
		return false
	}
	return true
}

// encodeJob checks a job and returns the value of its job column.
func (j *Jobs) encodeJob(ctx context.Context, job client.Job, sequenceKey string) (string, error) {
	spec := jobtrace.With(ctx, job.Spec())
	if err := j.checkRow(job, spec, sequenceKey); err != nil {
		return "", fmt.Errorf("%w: %w", client.ErrInvalid, err)
	}
	if own := journal.RunningJob(ctx); own.Holds(spec) {
		return "", fmt.Errorf("%w: %w", client.ErrFailedPrecondition, own.Refusal())
	}
	text, err := protojson.Marshal(spec)
	if err = cmp.Or(err, checkSize("job", len(text), maxBatchBytes)); err != nil {
		return "", fmt.Errorf("%w: %w", client.ErrInvalid, err)
	}
	return string(text), nil
}

// checkRow checks a job, whose definition is spec, together with the keys of its row.
func (j *Jobs) checkRow(job client.Job, spec *carillonv1.JobSpec, sequenceKey string) error {
	if !job.CreateBefore.IsZero() {
		return errors.New("create_before cannot be used, because the relay sets it")
	}
	if err := cmp.Or(checkJob(spec, j.maxPayload), checkIdempotencyKey(job.IdempotencyKey)); err != nil {
		return err
	}
	if sequenceKey != "" && job.SequenceKey != "" && sequenceKey != job.SequenceKey {
		return errors.New("the job's sequence_key differs from the key of EnqueueInSequence; " +
			"use Enqueue, which orders rows by the job's key")
	}
	return nil
}

func nullIfEmpty(s string) sql.NullString { return sql.NullString{String: s, Valid: s != ""} }
