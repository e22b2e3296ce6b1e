package reads

import (
	"context"
	"encoding/binary"
	"math"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

// These bound the work for one page of failures. The first two are divided among the shards.
const (
	maxFailureScanBytes  = 32 << 20
	maxFailureScanEvents = 16_384
	maxFailureLookups    = 2_000
)

// maxHiddenRounds is how many times that work is done for a caller who may not read all queues. Otherwise a few events in the other
// queues would make its pages short, and so reveal their number.
const maxHiddenRounds = 10

// failurePosition orders the events of all logs: by time, then by log, then by their order in the log. One position is therefore
// enough to continue a list in every log. A split changes no position, because a log keeps its id.
type failurePosition struct {
	log   uint32
	event query.EventPosition
}

// key encodes p so that newer positions sort first.
func (p failurePosition) key() []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 25), ^uint64(p.event.AtMS))
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, ^p.log), ^p.event.Offset)
	return binary.BigEndian.AppendUint32(b, ^p.event.Index)
}

// in returns the position in a log that has the same events before it as p.
func (p failurePosition) in(id uint32) query.EventPosition {
	switch {
	case id < p.log:
		return query.EventPosition{AtMS: p.event.AtMS, Offset: math.MaxUint64}
	case id > p.log:
		return query.EventPosition{AtMS: p.event.AtMS}
	}
	return p.event
}

func (p failurePosition) token(list shard.List) string {
	key, _ := binary.Append(nil, binary.BigEndian, p.event) // fails only for types without a fixed size
	return list.Next(p.log, key)
}

func parseFailurePosition(token string, list shard.List) (failurePosition, error) {
	at, err := list.Parse(token)
	p := failurePosition{at.Shard, query.EventPosition{AtMS: math.MaxInt64}}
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
	event *query.FailureEvent
}

// Recent is a page of a list that follows the event logs, newest first.
type Recent[T any] struct {
	List []*T
	// KnownFromMS is the time from which no shard has trimmed any event. It is 0 if the list does not reach back that far.
	KnownFromMS int64
	// SearchedToMS is the time from which the next page continues. It is 0 on the last page, and if some events are hidden.
	SearchedToMS int64
}

// confirmer sets found[i] to the item that events[i] stands for, if it still has one in a shard's rows.
type confirmer[T any] func(r rows.Reader, events []*query.FailureEvent, found []*T)

// ListFailures lists the failed attempts that match a selection.
func ListFailures(
	ctx context.Context, s shard.Source, where *storagev1.Selection, p Paging,
) (page Recent[carillonv1.Failure], next string, err error) {
	q := query.FailureQuery{Tenant: where.Tenant, JobID: where.JobId, SinceMS: where.SinceMs}
	// rest is what only an execution's row can decide, apart from its queue.
	rest := where.CloneVT()
	rest.Tenant, rest.Queue, rest.JobId, rest.SinceMs, rest.BeforeMs = "", "", "", 0, 0
	needsRow := rest.SizeVT() > 0
	list := shard.ListOf("failures"+ifSet("before", where.BeforeMs)+selectionName(rest), q.Tenant, where.Queue, q.JobID, decimal(q.SinceMS))
	return listRecent(ctx, s, list, q, where.BeforeMs, p, func(r rows.Reader, events []*query.FailureEvent, found []*carillonv1.Failure) {
		query.FindAll(r, executionIDs(events), func(i int, e *storagev1.Execution, _ []byte) {
			f := failureOf(events[i], e)
			if f == nil || where.Queue != "" && f.Queue != where.Queue || !isVisible(ctx, f.Queue) {
				return
			}
			if needsRow && (e == nil || !filters.SelectsAttempt(r, rest, e, events[i].Attempt(e))) {
				return
			}
			found[i] = f
			if p.WithSummary && e != nil {
				summarizeFailure(r, f, e)
			}
		})
	})
}

func executionIDs(events []*query.FailureEvent) (ids []string) {
	for _, event := range events {
		ids = append(ids, event.ID.String())
	}
	return ids
}

// listRecent reads the event logs backward for candidates, from beforeMS unless that is 0, and confirms them in the shards' rows.
func listRecent[T any](
	ctx context.Context, s shard.Source, list shard.List, q query.FailureQuery, beforeMS int64, p Paging, confirm confirmer[T],
) (page Recent[T], next string, err error) {
	before, err := parseFailurePosition(p.Token, list)
	if err != nil {
		return page, "", err
	}
	if p.Token == "" && beforeMS != 0 {
		before.event.AtMS = beforeMS
	}
	b, rest, rounds := &recentBuilder[T]{shards: s, limit: p.Limit, confirm: confirm, listed: map[listedAttempt]bool{}}, &before, 1
	if hidesQueues(ctx) {
		rounds = maxHiddenRounds
	}
	for ; rounds > 0 && rest != nil && !b.hasMore; rounds-- {
		logs, scans, err := scanLogs(ctx, s, q, *rest, p.Stale)
		if err != nil {
			return page, "", err
		}
		for _, scan := range scans {
			if scan.KnownFromMS > q.SinceMS {
				page.KnownFromMS = max(page.KnownFromMS, scan.KnownFromMS)
			}
		}
		candidates, end := mergeFailureScans(logs, scans)
		switch used, err := b.add(ctx, candidates); {
		case err != nil:
			return page, "", err
		case used == len(candidates):
			rest = end
		case used > 0:
			rest = &candidates[used-1].at
		}
	}
	page.List = b.items
	if rest != nil {
		next, page.SearchedToMS = rest.token(list), rest.event.AtMS
	}
	if hidesEvents(ctx) { // both are the times of events
		const minuteMS = 60_000
		page.SearchedToMS, page.KnownFromMS = 0, (page.KnownFromMS+minuteMS-1)/minuteMS*minuteMS
	}
	return page, next, nil
}

// scanLogs reads each log that can have events for q, backward from a position.
func scanLogs(
	ctx context.Context, s shard.Source, q query.FailureQuery, before failurePosition, stale bool,
) (logs []uint32, scans []query.FailureScan, err error) {
	scans, err = shard.WithMap(s, func(m *shard.Map) ([]query.FailureScan, error) {
		if logs = m.Logs(); q.Tenant != "" && q.JobID != "" {
			logs = eventlog.LogsOfJob(m, keys.JobRef{Tenant: q.Tenant, JobID: q.JobID})
		}
		if err := shard.CatchUp(ctx, s, m, before.log); err != nil {
			return nil, err
		}
		q.MaxBytes, q.MaxEvents = maxFailureScanBytes/len(logs), min(maxFailureScanEvents/len(logs)+1, maxFailureLookups)
		if q.Types != 0 && !hidesQueues(ctx) { // nearly every candidate is an item
			q.MaxEvents = min(q.MaxEvents, 2*maxNewestPage)
		}
		return shard.Gather(ctx, logs, shard.Concurrency, func(ctx context.Context, log uint32) (query.FailureScan, error) {
			q := q
			q.Before = before.in(log)
			return shard.Read(ctx, s, m.HeirOf(log), stale, func(r rows.Reader) (query.FailureScan, error) { return query.ScanFailures(r, q), nil })
		})
	})
	return logs, scans, err
}

// mergeFailureScans returns the candidates of all logs, newest first, and the position before which the list continues, or nil.
func mergeFailureScans(logs []uint32, scans []query.FailureScan) (candidates []failureCandidate, rest *failurePosition) {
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

type listedAttempt struct {
	execution keys.Identity
	fencing   uint64
}

// recentBuilder collects the items of one page.
type recentBuilder[T any] struct {
	shards  shard.Source
	limit   int
	confirm confirmer[T]

	items []*T
	// hasMore is set once an item has been found for which the page has no room.
	hasMore bool
	// An attempt has several events that pass for its end if its execution changed again in the same millisecond.
	listed map[listedAttempt]bool
}

// add adds the items of the first candidates, and returns how many candidates it has dealt with. It goes on to the item that follows a
// full page, so that candidates without an item do not cause a further page.
func (b *recentBuilder[T]) add(ctx context.Context, candidates []failureCandidate) (used int, err error) {
	candidates = candidates[:min(len(candidates), maxFailureLookups)]
	for size := 2 * b.limit; used < len(candidates); size *= 2 {
		batch := candidates[used:min(used+size, len(candidates))]
		found, err := confirmBatch(ctx, b.shards, batch, b.confirm)
		if err != nil {
			return 0, err
		}
		for i, item := range found {
			if id := (listedAttempt{batch[i].event.ID, batch[i].event.Fencing}); item != nil && !b.listed[id] {
				if len(b.items) == b.limit {
					b.hasMore = true
					return used, nil
				}
				b.items, b.listed[id] = append(b.items, item), true
			}
			used++
		}
	}
	return used, nil
}

// confirmBatch returns the item of each candidate, or nil.
func confirmBatch[T any](ctx context.Context, s shard.Source, batch []failureCandidate, confirm confirmer[T]) ([]*T, error) {
	jobs, found := map[int]keys.JobRef{}, make([]*T, len(batch))
	for i, c := range batch {
		jobs[i] = jobOf(c.event.ID)
	}
	_, err := ofJobs(ctx, s, jobs, func(r rows.Reader, indexes []int) {
		events, items := make([]*query.FailureEvent, len(indexes)), make([]*T, len(indexes))
		for k, i := range indexes {
			events[k] = batch[i].event
		}
		confirm(r, events, items)
		for k, i := range indexes {
			found[i] = items[k]
		}
	})
	return found, err
}

// failureOf returns the failure that an event of e records, or nil if it records none. e is nil if it is no longer stored.
func failureOf(event *query.FailureEvent, e *storagev1.Execution) *carillonv1.Failure {
	at := event.Attempt(e)
	if at == nil {
		return nil
	}
	// The strings are copied, because they share memory with the execution's whole row, payload and result included.
	f := &carillonv1.Failure{
		Time: timeOf(event.Position.AtMS), Tenant: event.ID.Tenant, JobId: event.ID.JobID, ExecutionId: event.ID.String(),
		Attempt: at.Number, Outcome: carillonv1.Outcome(at.Outcome), State: carillonv1.ExecutionState(e.GetState()),
		Queue: strings.Clone(e.GetTemplate().GetQueue()), Error: strings.Clone(at.Error), Worker: strings.Clone(at.Worker),
		ErrorType: strings.Clone(at.ErrorType), ErrorLocation: strings.Clone(at.ErrorLocation),
	}
	if at.StartedMs != 0 {
		f.RunTime = durationpb.New(time.Duration(max(0, at.EndedMs-at.StartedMs)) * time.Millisecond)
	}
	return f
}
