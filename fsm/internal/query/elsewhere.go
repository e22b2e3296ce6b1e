package query

import (
	"bytes"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/search"
	"github.com/carillon-scheduler/carillon/fsm/internal/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// HasExecutionElsewhere reports whether a job that matches filter has a live execution in a
// queue that isElsewhere selects.
func HasExecutionElsewhere(r rows.Reader, filter *storagev1.Filter, isElsewhere func(queue string) bool) bool {
	if !anyMayHaveMoved(r, filter) {
		return false
	}
	s := &elsewhereSearch{Finder: search.NewFinder(r, bound.MaxHintRows), filter: filter, isElsewhere: isElsewhere}
	s.scan([]byte{keys.KindLeased})
	for _, kind := range [...]byte{keys.KindHeld, keys.KindRetrying} {
		if filter.JobId != "" {
			s.scan(keys.OfJob(kind, filter.Tenant, filter.JobId))
		} else {
			s.scan(append(keys.TenantPrefix(kind, filter.Tenant), filter.IdPrefix...))
		}
	}
	s.Streams(filter.Tenant, func(queue, _ string, _ uint32, prefix []byte) bool {
		if isElsewhere(queue) {
			s.scan(prefix)
		}
		return !s.found
	})
	return s.found
}

// anyMayHaveMoved is false if the rows of the jobs that match filter rule out an execution
// in another queue. It only saves a search, so it reads far fewer rows than one.
func anyMayHaveMoved(r rows.Reader, filter *storagev1.Filter) (moved bool) {
	meta := rows.ReadMeta(r)
	if filter.JobId != "" {
		j := rows.ReadJob(r, filter.Tenant, filter.JobId)
		return j != nil && mayHaveMoved(meta, j)
	}
	f, prefix := search.NewFinder(r, bound.MaxHintRows/10), append(keys.TenantPrefix(keys.KindJob, filter.Tenant), filter.IdPrefix...)
	rows.ScanPrefix(r, prefix, func(key, value []byte) bool {
		_, j := rows.PeekJob(key, value)
		moved = !f.Spend() || hasQueueAndLabels(j, filter) && mayHaveMoved(meta, j)
		return !moved
	})
	return moved
}

// mayHaveMoved is true if j's queue may have changed, or one of its dead letters may have
// been requeued to another queue.
func mayHaveMoved(meta *storagev1.Meta, j *storagev1.Job) bool {
	if j.Triggered || series.IsOneShot(j) {
		return j.Triggered
	}
	// RedefinedMS does not show a change in the millisecond of the job's creation.
	redefined := series.RedefinedMS(j) != j.CreatedMs || j.UpdatedMs == j.CreatedMs
	unrecorded := meta.PurgedToMs >= j.CreatedMs || meta.Level < bound.RecoveryLevel && meta.DeadTotal > meta.Dead
	return redefined || unrecorded || j.PurgedToMs != 0
}

func hasQueueAndLabels(j *storagev1.Job, filter *storagev1.Filter) bool {
	return j.State != storagev1.JobState_JOB_STATE_DELETED && rows.JobQueue(j) == filter.Queue && filters.MatchesAll(filter.Labels, j.Labels)
}

// elsewhereSearch is one call of HasExecutionElsewhere.
type elsewhereSearch struct {
	*search.Finder
	filter      *storagev1.Filter
	isElsewhere func(queue string) bool
	found       bool
}

// scan searches the leased, retrying, held or ready rows that have a prefix.
func (s *elsewhereSearch) scan(prefix []byte) {
	var candidates [][]byte
	rows.ScanPrefix(s.Rows, prefix, func(key, value []byte) bool {
		if s.mayMatch(rows.PeekLive(key, value)) {
			candidates = append(candidates, bytes.Clone(key))
		}
		return !s.found && s.Spend()
	})
	for _, key := range candidates {
		s.found = s.found || s.matches(key)
	}
}

// mayMatch checks what e itself shows; a retrying row has no template. A one-shot job is
// always in the queue of its scheduled execution.
func (s *elsewhereSearch) mayMatch(e *storagev1.Execution) bool {
	f := s.filter
	return !e.OneShot && e.Tenant == f.Tenant && (f.JobId == "" || e.JobId == f.JobId) && strings.HasPrefix(e.JobId, f.IdPrefix) &&
		(e.Template == nil || s.isElsewhere(e.Template.Queue))
}

func (s *elsewhereSearch) matches(key []byte) bool {
	e, _ := search.ReadLive(s.Rows, key)
	if e == nil || !s.mayMatch(e) {
		return false
	}
	j := rows.ReadJob(s.Rows, e.Tenant, e.JobId)
	return j.GetIncarnation() == e.Incarnation && hasQueueAndLabels(j, s.filter)
}
