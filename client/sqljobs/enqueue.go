package sqljobs

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"runtime"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/internal/jobtrace"
)

// One INSERT, and one batch of the relay, has at most this many rows and bytes of JSON.
const (
	maxBatchRows  = 500
	maxBatchBytes = 4 << 20
)

// Enqueue inserts a job into the outbox as part of tx. If tx commits, a [Relay] creates the job; a delay in its schedule counts from
// then. The job's idempotency key and the trace context of ctx are stored with it.
//
// If tx is a pool or a connection, the row commits by itself. That logs a warning, or fails with [Jobs.Strict].
//
// Jobs with the same tenant, queue and SequenceKey are created in the order of their rows, and therefore run in that order.
//
// A job with a malformed name or key, or a size or number that no server accepts, fails with [client.ErrInvalid] and leaves tx
// usable; see also [Jobs.WithMaxPayloadBytes]. The server makes the remaining checks, and the relay parks a row that fails them.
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
			return fmt.Errorf("enqueue: %w: %w", client.ErrInvalid, err)
		} else if err != nil {
			return fmt.Errorf("enqueue jobs[%d]: %w: %w", i, client.ErrInvalid, err)
		}
	}
	if err := j.checkTransaction(ctx, tx); err != nil {
		return err
	}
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

// checkTransaction refuses a pool or a connection, or warns once for each place in the program that passes one.
func (j *Jobs) checkTransaction(ctx context.Context, tx Execer) error {
	if isTransaction(tx) {
		return nil
	}
	const problem = "outside a transaction, the job commits separately from your data; pass a transaction instead of a pool or connection"
	if j.isStrict {
		return fmt.Errorf("enqueue: %w: %s", client.ErrInvalid, problem)
	}
	j.warnOnce(ctx, problem)
	return nil
}

// warnOnce logs a warning once for each place in the program that causes it.
func (j *Jobs) warnOnce(ctx context.Context, problem string, args ...any) {
	var stack [5]uintptr // deep enough to reach the caller of package pgxjobs
	runtime.Callers(2, stack[:])
	if _, hasWarned := j.warned.LoadOrStore(stack, nil); !hasWarned {
		client.Logger(ctx).Warn("enqueue: "+problem, args...)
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
	largest, err := checkPayloads(spec, cmp.Or(j.maxPayload, largestMaxPayload))
	if err := cmp.Or(err, checkJob(job), checkSequence(job, sequenceKey), checkHeaders(spec.Headers)); err != nil {
		return "", err
	}
	if j.maxPayload == 0 && largest > defaultMaxPayload {
		j.warnOnce(ctx, "the row is parked if the server has the default payload limit of 256 KiB; "+
			"pass its --max-payload-bytes to WithMaxPayloadBytes", "bytes", largest)
	}
	text, err := protojson.Marshal(spec)
	if err != nil {
		return "", err
	}
	return string(text), checkSize("job", len(text), maxBatchBytes)
}

func nullIfEmpty(s string) sql.NullString { return sql.NullString{String: s, Valid: s != ""} }
