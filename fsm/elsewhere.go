package fsm

import (
	"bytes"
	"strings"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// HasExecutionElsewhere reports whether a job that matches filter has a live execution in a
// queue that isElsewhere selects. That happens when a job is moved after an execution has
// started, or a dead letter is requeued to another queue. isElsewhere must be false for
// filter.Queue, the queue of the jobs.
//
// If one of the jobs may have moved, the search reads the leases and then the tenant's
// backlog in the selected queues. It gives up, and returns false, after maxHintRows rows.
func HasExecutionElsewhere(r Reader, filter *storagev1.Filter, isElsewhere func(queue string) bool) bool {
	if !anyMayHaveMoved(r, filter) {
		return false
	}
	s := &elsewhereSearch{finder: newFinder(r, maxHintRows), filter: filter, isElsewhere: isElsewhere}
	s.scan([]byte{KindLeased})
	for _, kind := range [...]byte{KindHeld, KindRetrying} {
		if filter.JobId != "" {
			s.scan(namedKey(kind, filter.Tenant, filter.JobId))
		} else {
			s.scan(append(tenantPrefix(kind, filter.Tenant), filter.IdPrefix...))
		}
	}
	s.streams(filter.Tenant, func(queue, _ string, _ uint32, prefix []byte) bool {
		if isElsewhere(queue) {
			s.scan(prefix)
		}
		return !s.found
	})
	return s.found
}

// anyMayHaveMoved is false if the rows of the jobs that match filter rule out an execution
// in another queue. It only saves a search, so it reads far fewer rows than one.
func anyMayHaveMoved(r Reader, filter *storagev1.Filter) (moved bool) {
	meta := ReadMeta(r)
	if filter.JobId != "" {
		j := ReadJob(r, filter.Tenant, filter.JobId)
		return j != nil && mayHaveMoved(meta, j)
	}
	f, prefix := newFinder(r, maxHintRows/10), append(tenantPrefix(KindJob, filter.Tenant), filter.IdPrefix...)
	scanUnder(r, prefix, func(key, value []byte) bool {
		_, j := decodeJobRow(key, value)
		moved = !f.spend() || hasQueueAndLabels(j, filter) && mayHaveMoved(meta, j)
		return !moved
	})
	return moved
}

// mayHaveMoved is true if j's queue may have changed, or one of its dead letters may have
// been requeued to another queue.
func mayHaveMoved(meta *storagev1.Meta, j *storagev1.Job) bool {
	if j.Triggered || isOneShot(j) {
		return j.Triggered
	}
	// RedefinedMS does not show a change in the millisecond of the job's creation.
	redefined := RedefinedMS(j) != j.CreatedMs || j.UpdatedMs == j.CreatedMs
	unrecorded := meta.PurgedToMs >= j.CreatedMs || meta.Level < recoveryLevel && meta.DeadTotal > meta.Dead
	return redefined || unrecorded || j.PurgedToMs != 0
}

func hasQueueAndLabels(j *storagev1.Job, filter *storagev1.Filter) bool {
	return j.State != storagev1.JobState_JOB_STATE_DELETED && eventQueue(j) == filter.Queue && matchesAll(filter.Labels, j.Labels)
}

// elsewhereSearch is one call of HasExecutionElsewhere.
type elsewhereSearch struct {
	*finder
	filter      *storagev1.Filter
	isElsewhere func(queue string) bool
	found       bool
}

// scan searches the leased, retrying, held or ready rows that have a prefix.
func (s *elsewhereSearch) scan(prefix []byte) {
	var candidates [][]byte
	scanUnder(s.r, prefix, func(key, value []byte) bool {
		if s.mayMatch(peekLive(key, value)) {
			candidates = append(candidates, bytes.Clone(key))
		}
		return !s.found && s.spend()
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
	e, _ := readLive(s.r, key)
	if e == nil || !s.mayMatch(e) {
		return false
	}
	j := ReadJob(s.r, e.Tenant, e.JobId)
	return j.GetIncarnation() == e.Incarnation && hasQueueAndLabels(j, s.filter)
}
