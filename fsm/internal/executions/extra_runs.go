package executions

import (
	"bytes"
	"encoding/binary"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// An extra run is a requeued or backfilled execution of an exclusive job (see series.IsExclusive). It is blocked while the job has a live
// execution. Once it is admitted, it is listed in the job's live_ms until it ends, like a scheduled one.
//
// There can be too many blocked runs for the job's row to list, so they are found among its held rows. An extra run is blocked before
// a pause can hold it, which keeps that search short: a job without live executions has next to no other held rows.

// blockExtraRun stores e as blocked if it is an extra run that has to wait, and reports whether it did. Otherwise it makes such a run block
// its job.
func (s *Store) blockExtraRun(e *storagev1.Execution) bool {
	if !e.ExtraRun || e.Blocks {
		return false
	}
	j := s.Status.JobOf(e)
	if j == nil || !series.IsExclusive(j) {
		return false
	}
	e.Tracked = true // even while it is blocked, because it may be cancelled after its wake was requested
	if len(j.LiveMs) > 0 {
		s.putBlocked(e)
		s.Tx.ChargeBytes(e.SizeVT())
		return true
	}
	e.Blocks = true
	j.LiveMs, j.ExtraRunIsLive = append(j.LiveMs, e.NominalMs), true
	if !s.Status.IsOpen(j) {
		s.Tx.PutProgress(keys.Job(e.Tenant, e.JobId), j)
	}
	return false
}

// WakeExtraRun wakes the first blocked run of j, unless j has a live execution. They are in order of kind, and then of nominal time.
func (s *Store) WakeExtraRun(tenant, jobID string, j *storagev1.Job) {
	if s.Tx.Meta.Blocked == 0 || len(j.LiveMs) > 0 || !series.IsExclusive(j) {
		return
	}
	prefix := binary.BigEndian.AppendUint64(keys.OfJob(keys.KindHeld, tenant, jobID), j.Incarnation)
	rows.ScanPrefix(s.Tx, prefix, func(key, value []byte) bool {
		if rows.StateIn(value) != storagev1.ExecutionState_EXECUTION_STATE_BLOCKED {
			return true
		}
		s.Sequences.Wakes.Request(keys.MustIdentity(bytes.Clone(key)))
		return false
	})
}

// IsBlockedNeedlessly reports whether e is an extra run that is still blocked although its job now lets its executions overlap.
func (s *Store) IsBlockedNeedlessly(e *storagev1.Execution) bool {
	if !e.ExtraRun || e.State != storagev1.ExecutionState_EXECUTION_STATE_BLOCKED {
		return false
	}
	j := s.Status.JobOf(e)
	return j != nil && !series.IsExclusive(j)
}
