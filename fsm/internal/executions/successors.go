package executions

import (
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A debounced job does not run beside its predecessor. The two jobs name each other in their rows, because a leased execution cannot be
// found cheaply. A successor that falls due is blocked, and the end of the predecessor wakes it.

// awaitsPredecessor reports whether e is a debounced job whose predecessor is unfinished.
func (s *Store) awaitsPredecessor(e *storagev1.Execution) bool {
	return e.Template.GetDebounced() && e.OneShot && search.AwaitedPredecessor(s.Tx, e.Tenant, e.JobId, s.Status.JobOf(e)) != ""
}

// SetSuccessor stores which job waits for the job j, or "" for none. It wakes the one that has waited until now.
func (s *Store) SetSuccessor(tenant, jobID string, j *storagev1.Job, successorID string) {
	if j.Successor != "" {
		if former := rows.ReadJob(s.Tx, tenant, j.Successor); former != nil {
			s.Sequences.Wakes.Request(keys.OneShotIdentity(tenant, j.Successor, former))
		}
	}
	j.Successor = successorID
	s.Tx.PutJob(keys.Job(tenant, jobID), j)
}

// releaseSuccessor lets the job start that waits for e, which has ended.
func (s *Store) releaseSuccessor(e *storagev1.Execution) {
	// A job without safe defaults does not say in its template whether it has a debounce key, but it then has a {tag}.
	mayBeAwaited := e.Template.GetDebounced() || !e.Template.GetSafeDefaults() && strings.HasPrefix(e.JobId, "{")
	if !mayBeAwaited || !e.OneShot || s.Tx.Meta.Level < bound.SafeDefaultsLevel {
		return
	}
	if j := s.Status.Job(e.Tenant, e.JobId); j.GetSuccessor() != "" && j.Incarnation == e.Incarnation {
		if e.State == storagev1.ExecutionState_EXECUTION_STATE_DEAD && e.Template.GetDebounced() {
			j.SupersededBy = j.Successor // a requeue could overwrite the successor's work
		}
		s.SetSuccessor(e.Tenant, e.JobId, j, "")
	}
}
