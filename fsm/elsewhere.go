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
// The search reads the leases and the tenant's backlog in the selected queues. It stops
// after maxHintRows rows, and complete is then false.
func HasExecutionElsewhere(r Reader, filter *storagev1.Filter, isElsewhere func(queue string) bool) (found, complete bool) {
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
	return s.found, !s.exceeded()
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
	s.r.Scan(prefix, PrefixEnd(prefix), func(key, value []byte) bool {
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
	j := getJob(s.r, JobKey(e.Tenant, e.JobId))
	return j.GetIncarnation() == e.Incarnation && j.State != storagev1.JobState_JOB_STATE_DELETED &&
		eventQueue(j) == s.filter.Queue && matchesAll(s.filter.Labels, j.Labels)
}
