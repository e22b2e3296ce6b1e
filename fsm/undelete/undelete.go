// Package undelete brings deleted jobs back from a backup, under their old incarnations and execution ids.
//
// Save reads the jobs from the backup's rows. A Planner validates each one and compares it with what the live shard still has: the
// tombstone, the history and the dead letters. It only reads, so Preview can run it on a snapshot. A Restorer carries out the plan
// through the other parts, which derive the timers, indexes and counters. Both belong to one fsm.Machine and are not safe for
// concurrent use.
//
// The package is not stable: any release may change it.
package undelete

import (
	"encoding/binary"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobs"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// maxBytes limits the items of a command. It has room for the API's largest payload, and is below the log's limit.
	maxBytes = 1<<20 + 56<<10
	// rowsPerJob and rowsPerExecution are about the number of rows that restoring one writes.
	rowsPerJob, rowsPerExecution = 4, 4
	// eventReason marks the events of an undelete.
	eventReason = "restored"
)

const (
	restored  = storagev1.UndeleteOutcome_UNDELETE_OUTCOME_RESTORED
	present   = storagev1.UndeleteOutcome_UNDELETE_OUTCOME_PRESENT
	recreated = storagev1.UndeleteOutcome_UNDELETE_OUTCOME_RECREATED
	expired   = storagev1.UndeleteOutcome_UNDELETE_OUTCOME_EXPIRED
	busy      = storagev1.UndeleteOutcome_UNDELETE_OUTCOME_BUSY
	refused   = storagev1.UndeleteOutcome_UNDELETE_OUTCOME_REFUSED

	waiting   = storagev1.ExecutionState_EXECUTION_STATE_WAITING
	leased    = storagev1.ExecutionState_EXECUTION_STATE_LEASED
	retrying  = storagev1.ExecutionState_EXECUTION_STATE_RETRYING
	succeeded = storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED
	dead      = storagev1.ExecutionState_EXECUTION_STATE_DEAD
	cancelled = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED

	active    = storagev1.JobState_JOB_STATE_ACTIVE
	paused    = storagev1.JobState_JOB_STATE_PAUSED
	deleted   = storagev1.JobState_JOB_STATE_DELETED
	exhausted = storagev1.JobState_JOB_STATE_EXHAUSTED

	scheduled = storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE
)

// hasEnded reports whether e belongs in the history.
func hasEnded(e *storagev1.Execution) bool { return e.State >= succeeded && e.State != dead }

// Fits reports whether the items are within the limits of one command.
func Fits(items ...*storagev1.SavedJob) bool {
	n := 0
	for _, s := range items {
		n += rowsPerJob + len(s.GetJob().GetQueuedMs()) + rowsOf(s.GetExecutions()) + len(s.GetVerdicts()) + 2*len(s.GetPayloads())
		n += len(s.GetJournalPage().GetJournalEntries())
	}
	return n <= bound.MaxBatch && (&storagev1.UndeleteJobs{Items: items}).SizeVT() <= maxBytes
}

func rowsOf(list []*storagev1.SavedExecution) (n int) {
	for _, x := range list {
		n += rowsPerExecution + len(x.GetLogPages()) + len(x.GetJournalEntries()) + rowsOf(x.GetSteps())
	}
	return n
}

// Preview returns the result that c would have at nowMS, once its tenant exists.
func Preview(r rows.Reader, c *storagev1.UndeleteJobs, nowMS int64) result.Result {
	tx := &txn.Tx{State: readOnly{r}, Meta: rows.ReadMeta(r), Stamp: nowMS}
	if tx.Meta.Quarantine != nil {
		return result.Result{Refusal: quarantine.Refusal()}
	}
	tx.Meta.ClockMs = max(tx.Meta.ClockMs, nowMS)
	p := &Planner{
		Tx: tx, Settings: settings.NewCache(), Tasks: &tasks.Registry{Tx: tx}, isPreview: true,
		UniqueKeys: &jobs.UniqueKeys{Tx: tx, Records: &jobstore.Records{Tx: tx}, Status: &jobstore.Status{Tx: tx}},
	}
	p.Settings.Load(r)
	p.Tasks.Load(r)
	return p.each(c, func(*plan) {})
}

// readOnly is the state of a preview.
type readOnly struct{ rows.Reader }

func (readOnly) Set(_, _ []byte)         { panic("a preview must not write") }
func (readOnly) Delete([]byte)           { panic("a preview must not write") }
func (readOnly) DeleteRange(_, _ []byte) { panic("a preview must not write") }

// incarnationPrefix starts the keys of a job's rows, after the given kind or history bucket.
func incarnationPrefix(start []byte, s *storagev1.SavedJob) []byte {
	return binary.BigEndian.AppendUint64(keys.AppendName(keys.AppendName(start, s.Tenant), s.JobId), s.Job.Incarnation)
}

// finishedPrefixes start the keys of a job's dead letters and history.
func finishedPrefixes(f *search.Finder, s *storagev1.SavedJob) [][]byte {
	prefixes := [][]byte{incarnationPrefix([]byte{keys.KindDead}, s)}
	for _, bucket := range f.LiveBuckets() {
		prefixes = append(prefixes, incarnationPrefix(keys.EndedBucket(bucket), s))
	}
	return prefixes
}

func clearLease(e *storagev1.Execution) {
	e.Fencing, e.Worker, e.ClaimId, e.CancelRequested, e.WorkerEnforcesTimeout, e.Prefetched = 0, "", "", false, false, false
	e.LeasedMs, e.LeaseLengthMs, e.DeadlineMs, e.AttemptDeadlineMs, e.GraceStartMs = 0, 0, 0, 0, 0
}

func payloadOf(s *storagev1.SavedJob, version uint64) *storagev1.SavedPayload {
	for _, p := range s.Payloads {
		if p.GetVersion() == version {
			return p
		}
	}
	return nil
}

func has(r rows.Reader, key []byte) bool {
	_, ok := r.Get(key)
	return ok
}
