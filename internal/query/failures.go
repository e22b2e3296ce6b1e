package query

import (
	"context"
	"encoding/binary"
	"math"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/eventlog"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These bound the work for one page of failures. The first two are divided among the shards.
const (
	maxFailureScanBytes  = 32 << 20
	maxFailureScanEvents = 16_384
	maxFailureLookups    = 2_000
)

// failurePosition orders the events of all logs: by time, then by log, then by their order in the log. One position is therefore
// enough to continue a list in every log. A split changes no position, because a log keeps its id.
type failurePosition struct {
	log   uint32
	event fsm.EventPosition
}

// key encodes p so that newer positions sort first.
func (p failurePosition) key() []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 25), ^uint64(p.event.AtMS))
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, ^p.log), ^p.event.Offset)
	return binary.BigEndian.AppendUint32(b, ^p.event.Index)
}

// in returns the position in a log that has the same events before it as p.
func (p failurePosition) in(id uint32) fsm.EventPosition {
	switch {
	case id < p.log:
		return fsm.EventPosition{AtMS: p.event.AtMS, Offset: math.MaxUint64}
	case id > p.log:
		return fsm.EventPosition{AtMS: p.event.AtMS}
	}
	return p.event
}

func (p failurePosition) token(list shard.List) string {
	key, _ := binary.Append(nil, binary.BigEndian, p.event) // fails only for types without a fixed size
	return list.Next(p.log, key)
}

func parseFailurePosition(token string, list shard.List) (failurePosition, error) {
	at, err := list.Parse(token)
	p := failurePosition{at.Shard, fsm.EventPosition{AtMS: math.MaxInt64}}
	if err != nil || token == "" {
		return p, err
	}
	if n, err := binary.Decode(at.Key, binary.BigEndian, &p.event); err != nil || n != len(at.Key) {
		return p, shard.ErrPageToken
	}
	return p, nil
}

// failureCandidate is an event that may record a failure.
type failureCandidate struct {
	at    failurePosition
	key   []byte
	event *fsm.FailureEvent
}

// Failures is a page of failed attempts, newest first.
type Failures struct {
	List []*carillonv1.Failure
	// KnownFromMS is the time from which no shard has trimmed any event.
	KnownFromMS int64
}

// ListFailures lists the failed attempts that the tenant, job and start time of q select. An empty queue matches all. It reads the
// event logs backward for candidates, and confirms those in the rows of their executions.
func ListFailures(ctx context.Context, s shard.Source, q fsm.FailureQuery, queue string, p Paging) (page Failures, next string, err error) {
	list := shard.ListOf("failures", q.Tenant, queue, q.JobID, decimal(q.SinceMS))
	before, err := parseFailurePosition(p.Token, list)
	if err != nil {
		return page, "", err
	}
	var logs []uint32
	scans, err := shard.WithMap(s, func(m *shard.Map) ([]fsm.FailureScan, error) {
		if logs = m.Logs(); q.Tenant != "" && q.JobID != "" {
			logs = eventlog.LogsOfJob(m, fsm.JobRef{Tenant: q.Tenant, JobID: q.JobID})
		}
		if err := shard.CatchUp(ctx, s, m, before.log); err != nil {
			return nil, err
		}
		q.MaxBytes, q.MaxEvents = maxFailureScanBytes/len(logs), min(maxFailureScanEvents/len(logs)+1, maxFailureLookups)
		return shard.Gather(ctx, logs, shard.Concurrency, func(ctx context.Context, log uint32) (fsm.FailureScan, error) {
			q := q
			q.Before = before.in(log)
			return shard.Read(ctx, s, m.HeirOf(log), p.Stale, func(r fsm.Reader) (fsm.FailureScan, error) { return fsm.ScanFailures(r, q), nil })
		})
	})
	if err != nil {
		return page, "", err
	}
	for _, scan := range scans {
		page.KnownFromMS = max(page.KnownFromMS, scan.KnownFromMS)
	}
	candidates, rest := mergeFailureScans(logs, scans)
	var used int
	switch page.List, used, err = confirmFailures(ctx, s, candidates, queue, p.Limit); {
	case err != nil:
	case used < len(candidates):
		next = candidates[used-1].at.token(list)
	case rest != nil:
		next = rest.token(list)
	}
	return page, next, err
}

// mergeFailureScans returns the candidates of all logs, newest first, and the position before which the list continues, or nil.
func mergeFailureScans(logs []uint32, scans []fsm.FailureScan) (candidates []failureCandidate, rest *failurePosition) {
	pages, ends := make([]shard.Page[failureCandidate], len(scans)), map[string]*failurePosition{}
	for i, scan := range scans {
		for k := range scan.Events {
			at := failurePosition{logs[i], scan.Events[k].Position}
			pages[i].Items = append(pages[i].Items, failureCandidate{at, at.key(), &scan.Events[k]})
		}
		if reached := (failurePosition{logs[i], scan.Reached}); scan.More {
			pages[i].Next = append(reached.key(), 0) // the scan includes the position that it reached
			ends[string(pages[i].Next)] = &reached
		}
	}
	merged := shard.Merge(func(c failureCandidate) []byte { return c.key }, pages...)
	return merged.Items, ends[string(merged.Next)]
}

// confirmFailures returns up to limit failures among the first candidates, and how many candidates it has dealt with. An empty
// queue matches all.
func confirmFailures(
	ctx context.Context, s shard.Source, candidates []failureCandidate, queue string, limit int,
) (failures []*carillonv1.Failure, used int, err error) {
	type attempt struct {
		execution fsm.Identity
		fencing   uint64
	}
	// An attempt has several events that pass for its failure if its execution changed again in the same millisecond.
	listed := map[attempt]bool{}
	candidates = candidates[:min(len(candidates), maxFailureLookups)]
	for size := 2 * limit; used < len(candidates); size *= 2 {
		batch := candidates[used:min(used+size, len(candidates))]
		ids, found := make([]fsm.Identity, len(batch)), make([]*carillonv1.Failure, len(batch))
		for i, c := range batch {
			ids[i] = c.event.ID
		}
		_, err := FindExecutions(ctx, s, ids, func(i int, e *storagev1.Execution, _ []byte) { found[i] = failureOf(batch[i].event, e) })
		if err != nil {
			return nil, 0, err
		}
		for i, f := range found {
			if id := (attempt{ids[i], batch[i].event.Fencing}); f != nil && (queue == "" || f.Queue == queue) && !listed[id] {
				if len(failures) == limit {
					return failures, used, nil
				}
				failures, listed[id] = append(failures, f), true
			}
			used++
		}
		if len(failures) == limit {
			break
		}
	}
	return failures, used, nil
}

// failureOf returns the failure that an event of e records, or nil if it records none. e is nil if it is no longer stored.
func failureOf(event *fsm.FailureEvent, e *storagev1.Execution) *carillonv1.Failure {
	at := event.Attempt(e)
	if at == nil {
		return nil
	}
	// The strings are copied, because they share memory with the execution's whole row, payload and result included.
	return &carillonv1.Failure{
		Time: timeOf(event.Position.AtMS), Tenant: event.ID.Tenant, JobId: event.ID.JobID, ExecutionId: event.ID.String(),
		Attempt: at.Number, Outcome: carillonv1.Outcome(at.Outcome), State: carillonv1.ExecutionState(e.GetState()),
		Queue: strings.Clone(e.GetTemplate().GetQueue()), Error: strings.Clone(at.Error), Worker: strings.Clone(at.Worker),
	}
}
