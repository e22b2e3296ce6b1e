package rpc

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These bound the work for one page of failures. The first two are divided among the shards.
const (
	maxFailureScanBytes  = 32 << 20
	maxFailureScanEvents = 16_384
	maxFailureLookups    = 2_000
)

// failurePosition orders the events of all shards: by time, then by shard, then by their order in the shard. One position is
// therefore enough to continue a list in every shard.
type failurePosition struct {
	shard uint32
	event fsm.EventPosition
}

// newestFailure is the position after every event.
var newestFailure = failurePosition{event: fsm.EventPosition{AtMS: math.MaxInt64}}

func (p failurePosition) compare(q failurePosition) int {
	return cmp.Or(cmp.Compare(p.event.AtMS, q.event.AtMS), cmp.Compare(p.shard, q.shard), p.event.Compare(q.event))
}

// in returns the position in a shard's own log that has the same events before it as p.
func (p failurePosition) in(shard uint32) fsm.EventPosition {
	switch {
	case shard < p.shard:
		return fsm.EventPosition{AtMS: p.event.AtMS, Offset: math.MaxUint64}
	case shard > p.shard:
		return fsm.EventPosition{AtMS: p.event.AtMS}
	}
	return p.event
}

func (p failurePosition) token(list uint64) string {
	cursor := binary.BigEndian.AppendUint64(nil, uint64(p.event.AtMS))
	cursor = binary.BigEndian.AppendUint64(cursor, p.event.Offset)
	return pageToken{list: list, shard: p.shard, cursor: binary.BigEndian.AppendUint32(cursor, p.event.Index)}.String()
}

func parseFailurePosition(token string, list uint64) (failurePosition, error) {
	if token == "" {
		return newestFailure, nil
	}
	t, err := parsePageToken(token, list)
	if err != nil || len(t.cursor) != 8+8+4 {
		return failurePosition{}, invalidField("page_token", "is malformed or belongs to a list with different filters")
	}
	return failurePosition{shard: t.shard, event: fsm.EventPosition{
		AtMS: int64(binary.BigEndian.Uint64(t.cursor)), Offset: binary.BigEndian.Uint64(t.cursor[8:]), Index: binary.BigEndian.Uint32(t.cursor[16:]),
	}}, nil
}

// failureCandidate is an event that may record a failure.
type failureCandidate struct {
	shard uint32
	event *fsm.FailureEvent
}

func (c failureCandidate) position() failurePosition {
	return failurePosition{c.shard, c.event.Position}
}

// failureWindow is a span of time in which the candidates of every shard are known.
type failureWindow struct {
	// candidates are ordered newest first.
	candidates []failureCandidate
	// rest is the position before which the list continues, or nil if it ends.
	rest        *failurePosition
	knownFromMS int64
}

func (s *resultService) listFailures(ctx context.Context, req *carillonv1.ListFailuresRequest) (*carillonv1.ListFailuresResponse, error) {
	var v violations
	limit := v.pageSize(req.PageSize)
	v.optionalName("tenant", req.Tenant)
	v.optionalName("queue", req.Queue)
	v.optionalName("job_id", req.JobId)
	query := fsm.FailureQuery{Tenant: cmp.Or(req.Tenant, defaultName), JobID: req.JobId, SinceMS: v.instant("since", req.Since, s.clock.NowMS())}
	if err := v.err(); err != nil {
		return nil, err
	}
	list := listID("failures", query.Tenant, req.Queue, req.JobId, strconv.FormatInt(query.SinceMS, 10))
	before, err := parseFailurePosition(req.PageToken, list)
	if err != nil {
		return nil, err
	}
	window, err := s.scanFailures(ctx, query, before)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListFailuresResponse{}
	var used int
	if res.Failures, used, err = s.confirmFailures(ctx, window.candidates, req.Queue, limit); err != nil {
		return nil, err
	}
	switch {
	case used < len(window.candidates):
		res.NextPageToken = window.candidates[used-1].position().token(list)
	case window.rest != nil:
		res.NextPageToken = window.rest.token(list)
	}
	if window.knownFromMS > query.SinceMS {
		res.KnownFrom = timeOf(window.knownFromMS)
	}
	return res, nil
}

// scanFailures reads each shard's event log backward from a position, and merges what they found.
func (s *resultService) scanFailures(ctx context.Context, query fsm.FailureQuery, before failurePosition) (failureWindow, error) {
	shards := s.shards.Shards()
	if query.JobID != "" {
		shards = []uint32{s.shards.ShardOf(query.Tenant, query.JobID)}
	}
	query.MaxBytes = maxFailureScanBytes / len(shards)
	query.MaxEvents = min(maxFailureScanEvents/len(shards)+1, maxFailureLookups)
	scans := make([]fsm.FailureScan, len(shards))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxShardWindow)
	for i, shard := range shards {
		query := query
		query.Before = before.in(shard)
		group.Go(func() error {
			return s.shards.View(ctx, shard, false, func(r fsm.Reader) error {
				scans[i] = fsm.ScanFailures(r, query)
				return nil
			})
		})
	}
	if err := group.Wait(); err != nil {
		return failureWindow{}, err
	}
	return mergeFailureScans(shards, scans), nil
}

// mergeFailureScans keeps the candidates back to the newest position at which a scan stopped. Beyond it, that shard may have
// failures that belong between those of the others.
func mergeFailureScans(shards []uint32, scans []fsm.FailureScan) (window failureWindow) {
	for i, scan := range scans {
		window.knownFromMS = max(window.knownFromMS, scan.KnownFromMS)
		if reached := (failurePosition{shards[i], scan.Reached}); scan.More && (window.rest == nil || reached.compare(*window.rest) > 0) {
			window.rest = &reached
		}
	}
	for i, scan := range scans {
		for k := range scan.Events {
			if c := (failureCandidate{shards[i], &scan.Events[k]}); window.rest == nil || c.position().compare(*window.rest) >= 0 {
				window.candidates = append(window.candidates, c)
			}
		}
	}
	slices.SortFunc(window.candidates, func(a, b failureCandidate) int { return b.position().compare(a.position()) })
	return window
}

// confirmFailures returns up to limit failures among the first candidates, and how many candidates it has dealt with. An empty
// queue matches all.
func (s *resultService) confirmFailures(
	ctx context.Context, candidates []failureCandidate, queue string, limit int,
) (failures []*carillonv1.Failure, used int, err error) {
	type attempt struct {
		shard   uint32
		fencing uint64
	}
	// An attempt has several events that pass for its failure if its execution changed again in the same millisecond.
	listed := map[attempt]bool{}
	candidates = candidates[:min(len(candidates), maxFailureLookups)]
	for size := 2 * limit; used < len(candidates); size *= 2 {
		batch := candidates[used:min(used+size, len(candidates))]
		found, err := s.lookUpFailures(ctx, batch)
		if err != nil {
			return nil, 0, err
		}
		for i, f := range found {
			if id := (attempt{batch[i].shard, batch[i].event.Fencing}); f != nil && (queue == "" || f.Queue == queue) && !listed[id] {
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

// lookUpFailures returns the failure that each candidate records, or nil. It reads each shard once.
func (s *resultService) lookUpFailures(ctx context.Context, candidates []failureCandidate) ([]*carillonv1.Failure, error) {
	byShard := map[uint32][]int{}
	for i, c := range candidates {
		byShard[c.shard] = append(byShard[c.shard], i)
	}
	failures := make([]*carillonv1.Failure, len(candidates))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxShardWindow)
	for shard, indexes := range byShard {
		ids := make([]string, len(indexes))
		for k, i := range indexes {
			ids[k] = candidates[i].event.ID.String()
		}
		group.Go(func() error {
			return s.shards.View(ctx, shard, false, func(r fsm.Reader) error {
				fsm.FindAll(r, ids, func(k int, e *storagev1.Execution, _ []byte) {
					failures[indexes[k]] = failureOf(candidates[indexes[k]].event, e)
				})
				return nil
			})
		})
	}
	return failures, group.Wait()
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
