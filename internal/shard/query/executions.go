package query

import (
	"bytes"
	"context"
	"errors"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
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

func executionOf(r fsm.Reader, e *storagev1.Execution, key []byte, withPayload bool) Execution {
	fsm.ReadNextRetry(r, e)
	found := Execution{Row: e, Key: bytes.Clone(key)}
	if key != nil || fsm.HoldsPosition(e) {
		found.Blocked.addBehind(r, e)
	}
	if withPayload {
		found.Payload, _ = fsm.Payload(r, e.Tenant, e.JobId, e.Incarnation, e.Template)
	}
	return found
}

// GetExecution returns an execution that exists.
func GetExecution(ctx context.Context, s shard.Source, id fsm.Identity, stale, withPayload bool) (Execution, error) {
	return OfJob(ctx, s, jobOf(id), stale, func(r fsm.Reader) (Execution, error) { return findExecution(r, id, withPayload) })
}

func findExecution(r fsm.Reader, id fsm.Identity, withPayload bool) (Execution, error) {
	e, key, ok := fsm.Find(r, id.String())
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
func GetRetry(ctx context.Context, s shard.Source, id fsm.Identity, idempotencyKey string) (Retry, error) {
	return OfJob(ctx, s, jobOf(id), false, func(r fsm.Reader) (found Retry, err error) {
		if found.Row = fsm.RetryResult(r, id, idempotencyKey); found.Row == nil {
			found.Execution, err = findExecution(r, id, false)
		}
		found.Paused = found.Row.GetState() == storagev1.ExecutionState_EXECUTION_STATE_READY && fsm.PausedExecution(r, found.Row)
		return found, err
	})
}

// FindExecutions calls found with the index, row and key of each execution; the row is nil if there is none, and the key is valid
// only during the call. It returns the error for each index whose shard failed, and the first of them. What was found for such
// an index must be discarded.
func FindExecutions(
	ctx context.Context, s shard.Source, ids []fsm.Identity, found func(i int, e *storagev1.Execution, key []byte),
) (map[int]error, error) {
	return findExecutions(ctx, s, ids, func(_ fsm.Reader, i int, e *storagev1.Execution, key []byte) { found(i, e, key) })
}

func findExecutions(
	ctx context.Context, s shard.Source, ids []fsm.Identity, found func(r fsm.Reader, i int, e *storagev1.Execution, key []byte),
) (map[int]error, error) {
	jobs := map[int]fsm.JobRef{}
	for i, id := range ids {
		jobs[i] = jobOf(id)
	}
	return ofJobs(ctx, s, jobs, func(r fsm.Reader, indexes []int) {
		texts := make([]string, len(indexes))
		for k, i := range indexes {
			texts[k] = ids[i].String()
		}
		fsm.FindAll(r, texts, func(k int, e *storagev1.Execution, key []byte) { found(r, indexes[k], e, key) })
	})
}

// Payloads returns each execution's payload, or nil for one that is gone. Only payloads in blob rows cost a read.
func Payloads(ctx context.Context, s shard.Source, executions []*storagev1.Execution) ([]*[]byte, error) {
	payloads, blobs := make([]*[]byte, len(executions)), map[int]fsm.JobRef{}
	for i, e := range executions {
		if e.Template.GetBlobVersion() == 0 {
			payloads[i] = new(e.Template.GetPayload())
		} else {
			blobs[i] = fsm.JobRef{Tenant: e.Tenant, JobID: e.JobId}
		}
	}
	if len(blobs) == 0 {
		return payloads, nil
	}
	_, err := ofJobs(ctx, s, blobs, func(r fsm.Reader, indexes []int) {
		for _, i := range indexes {
			e := executions[i]
			if payload, ok := fsm.Payload(r, e.Tenant, e.JobId, e.Incarnation, e.Template); ok {
				payloads[i] = &payload
			}
		}
	})
	return payloads, err
}

// errFound ends a search of the shards early.
var errFound = errors.New("found")

// HasExecutionElsewhere is fsm.HasExecutionElsewhere for all shards that can hold the jobs of a filter, without its limit on rows: the
// search continues in pages until the first match, the last row or the end of ctx.
func HasExecutionElsewhere(ctx context.Context, s shard.Source, f *storagev1.Selection, isElsewhere func(queue string) bool) (bool, error) {
	read := shard.Reading(s, false, func(_ uint32, r fsm.Reader) (struct{}, error) {
		pages := &livePages{Reader: r}
		for more := true; more && ctx.Err() == nil; more = pages.advance() {
			if fsm.HasExecutionElsewhere(pages, f, isElsewhere) {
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
