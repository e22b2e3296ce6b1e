package reads

import (
	"bytes"
	"context"
	"errors"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// Execution is a stored execution.
type Execution struct {
	Row *storagev1.Execution
	// Summary is set only on request.
	Summary *carillonv1.JobSummary
	// Key is the key of the row, which commands take as a hint. Lists do not set it.
	Key []byte
	// Payload is set only on request.
	Payload []byte
	// Blocked are the jobs that wait for it. Lists set it only for dead letters.
	Blocked Blocked
}

func executionOf(r rows.Reader, e *storagev1.Execution, key []byte, withPayload bool) Execution {
	query.ReadNextRetry(r, e)
	found := Execution{Row: e, Key: bytes.Clone(key)}
	if key != nil || rows.HoldsPosition(e) {
		found.Blocked.addBehind(r, e)
	}
	if withPayload {
		found.Payload, _ = rows.Payload(r, e.Tenant, e.JobId, e.Incarnation, e.Template)
	}
	return found
}

// GetExecution returns an execution that exists.
func GetExecution(ctx context.Context, s shard.Source, id keys.Identity, stale, withPayload bool) (Execution, error) {
	return OfJob(ctx, s, jobOf(id), stale, func(r rows.Reader) (Execution, error) { return findExecution(r, id, withPayload) })
}

func findExecution(r rows.Reader, id keys.Identity, withPayload bool) (Execution, error) {
	e, key, ok := query.Find(r, id.String())
	if !ok {
		return Execution{}, noExecution(r, id)
	}
	return executionOf(r, e, key, withPayload), nil
}

// Retry is an execution that is to be retried early. Its Key is nil if it is the recorded result of an idempotency key.
type Retry struct {
	Execution
	// Paused means that the execution is ready but cannot start.
	Paused bool
}

// GetRetry returns the result that is recorded for the idempotency key of a retry or, if there is none, the execution.
func GetRetry(ctx context.Context, s shard.Source, id keys.Identity, idempotencyKey string) (Retry, error) {
	return OfJob(ctx, s, jobOf(id), false, func(r rows.Reader) (found Retry, err error) {
		if found.Row = query.RetryResult(r, id, idempotencyKey); found.Row == nil {
			found.Execution, err = findExecution(r, id, false)
		}
		found.Paused = found.Row.GetState() == storagev1.ExecutionState_EXECUTION_STATE_READY && query.PausedExecution(r, found.Row)
		return found, err
	})
}

// FindExecutions calls found with the index, row and key of each execution; the row is nil if there is none, and the key is valid
// only during the call. It returns the error for each index whose shard failed, and the first of them. What was found for such
// an index must be discarded.
func FindExecutions(
	ctx context.Context, s shard.Source, ids []keys.Identity, found func(i int, e *storagev1.Execution, key []byte),
) (map[int]error, error) {
	return findExecutions(ctx, s, ids, func(_ rows.Reader, i int, e *storagev1.Execution, key []byte) { found(i, e, key) })
}

func findExecutions(
	ctx context.Context, s shard.Source, ids []keys.Identity, found func(r rows.Reader, i int, e *storagev1.Execution, key []byte),
) (map[int]error, error) {
	jobs := map[int]keys.JobRef{}
	for i, id := range ids {
		jobs[i] = jobOf(id)
	}
	return ofJobs(ctx, s, jobs, func(r rows.Reader, indexes []int) {
		texts := make([]string, len(indexes))
		for k, i := range indexes {
			texts[k] = ids[i].String()
		}
		query.FindAll(r, texts, func(k int, e *storagev1.Execution, key []byte) { found(r, indexes[k], e, key) })
	})
}

// Payloads returns each execution's payload, or nil for one that is gone. Only payloads in blob rows cost a read.
func Payloads(ctx context.Context, s shard.Source, executions []*storagev1.Execution) ([]*[]byte, error) {
	payloads, blobs := make([]*[]byte, len(executions)), map[int]keys.JobRef{}
	for i, e := range executions {
		if e.Template.GetBlobVersion() == 0 {
			payloads[i] = new(e.Template.GetPayload())
		} else {
			blobs[i] = keys.JobRef{Tenant: e.Tenant, JobID: e.JobId}
		}
	}
	if len(blobs) == 0 {
		return payloads, nil
	}
	_, err := ofJobs(ctx, s, blobs, func(r rows.Reader, indexes []int) {
		for _, i := range indexes {
			e := executions[i]
			if payload, ok := rows.Payload(r, e.Tenant, e.JobId, e.Incarnation, e.Template); ok {
				payloads[i] = &payload
			}
		}
	})
	return payloads, err
}

// errFound ends a search of the shards early.
var errFound = errors.New("found")

// HasExecutionElsewhere is query.HasExecutionElsewhere for all shards that can hold the jobs of a filter, without its limit on rows: the
// search continues in pages until the first match, the last row or the end of ctx.
func HasExecutionElsewhere(ctx context.Context, s shard.Source, f *storagev1.Selection, isElsewhere func(queue string) bool) (bool, error) {
	read := shard.Reading(s, false, func(_ uint32, r rows.Reader) (struct{}, error) {
		pages := &livePages{Reader: r}
		for more := true; more && ctx.Err() == nil; more = pages.advance() {
			if query.HasExecutionElsewhere(pages, f, isElsewhere) {
				return struct{}{}, errFound
			}
		}
		return struct{}{}, ctx.Err()
	})
	_, err := shard.WithMap(s, func(m *shard.Map) ([]struct{}, error) {
		return shard.Gather(ctx, shardsFor(m, f.Tenant, f.JobId), 1, read)
	})
	if errors.Is(err, errFound) {
		return true, nil
	}
	return false, err
}
