package durable

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/journals"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Signals stores signals, and resumes the executions that wait for them.
type Signals struct {
	Tx       *txn.Tx
	Journals *journals.Table
	Status   *jobstore.Status
	Starter  *executions.Starter
}

// Send stores a signal from the identity sender. The stored signal is its own idempotency record.
func (s *Signals) Send(c *storagev1.Signal, sender string) result.Result {
	id, err := s.Tx.ParseExecutionID(c.ExecutionId)
	switch {
	case err != nil:
		return result.Result{Refusal: result.Invalid("execution_id", "malformed")}
	case !bound.IsJournalName(c.Name):
		return result.Result{Refusal: result.Invalid("name", "malformed")}
	case len(c.Payload) > bound.MaxResultBytes:
		return result.Result{Refusal: result.Invalid("payload", "more than %d bytes", bound.MaxResultBytes)}
	}
	e, key := s.locate(id, c.Hint)
	if e == nil {
		return result.Result{Refusal: result.Refuse(result.Moved, "the execution changed state after it was looked up")}
	}
	j := s.Journals.Open(e)
	if first := j.Signal(c.Name); first != nil {
		return s.repeat(e, first, c.Payload)
	}
	signal := &storagev1.JournalEntry{
		Name: c.Name, Kind: storagev1.JournalKind_JOURNAL_KIND_SIGNAL, State: storagev1.JournalState_JOURNAL_STATE_DONE, Value: c.Payload, SentBy: sender,
	}
	if r := s.refusal(e, j, signal); r != nil {
		return result.Result{Refusal: r}
	}
	j.Add(signal)
	s.Tx.Meta.SignalsTotal++
	s.announce(key, e, j, c.Name)
	return result.Result{Items: []result.Item{{State: e.State, CreatedMS: signal.CreatedMs}}}
}

// announce saves the journal of e, to which signals have been added, and resumes e if it waits for one of them.
func (s *Signals) announce(key []byte, e *storagev1.Execution, j *journals.Journal, names ...string) {
	j.Save()
	if !e.HasJournal {
		s.markJournal(key, e)
	}
	isAdded := func(name string) bool { return slices.Contains(names, name) }
	if e.Suspension.GetMoreSignals() || slices.ContainsFunc(e.Suspension.GetSignals(), isAdded) {
		s.Starter.Resume(key, e)
	}
}

// locate returns an execution and its key, which is the job's for a one-shot job that was paused before it fired.
func (s *Signals) locate(id keys.Identity, hint []byte) (*storagev1.Execution, []byte) {
	if e := rows.ExecutionAt(s.Tx, hint); e != nil && keys.IdentityOf(e) == id {
		return e, hint
	}
	if j := rows.ReadJob(s.Tx, id.Tenant, id.JobID); j != nil {
		if e := search.PausedOneShot(keys.JobRef{Tenant: id.Tenant, JobID: id.JobID}, j); e != nil && keys.IdentityOf(e) == id {
			e.State = storagev1.ExecutionState_EXECUTION_STATE_WAITING
			return e, keys.Job(id.Tenant, id.JobID)
		}
	}
	return nil, nil
}

func (s *Signals) repeat(e *storagev1.Execution, first *storagev1.JournalEntry, payload []byte) result.Result {
	if !bytes.Equal(first.Value, payload) {
		s.Tx.Meta.ConflictsTotal++
		return result.Result{Refusal: result.Conflict([]string{"payload"}, "signal %q was already sent with a different payload", first.Name)}
	}
	s.Tx.Meta.DuplicatesTotal++
	return result.Result{Items: []result.Item{{State: e.State, CreatedMS: first.CreatedMs, Duplicate: true}}}
}

// refusal refuses a signal that no handler could receive. A dead letter can, after a requeue.
func (s *Signals) refusal(e *storagev1.Execution, j *journals.Journal, signal *storagev1.JournalEntry) *result.Refusal {
	switch {
	case e.State >= storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED && e.State != storagev1.ExecutionState_EXECUTION_STATE_DEAD:
		return result.Refuse(result.FailedPrecondition, "the execution has ended, so it accepts no new signals")
	case s.Status.OutlivedJob(e), s.Status.JobOf(e) == nil: // a dead letter, or a lease of a deleted tenant, may have no stop marker
		return result.Refuse(result.FailedPrecondition, "the execution's job was deleted")
	case j.IsLost(e):
		return result.Refuse(result.FailedPrecondition, "the execution's journal is lost; see 'carillon cluster repair'")
	case rows.IsRun(e):
		return result.Refuse(result.FailedPrecondition, "the execution is a workflow run; signal one of those that 'carillon executions steps' lists")
	}
	if err := j.CheckEntry(signal); err != nil {
		return result.Refuse(result.FailedPrecondition, "%v", err)
	}
	return nil
}

// markJournal records that e has a journal. Until its job has fired, a pause can remove e's row, so the job records it too.
func (s *Signals) markJournal(key []byte, e *storagev1.Execution) {
	e.HasJournal = true
	if key[0] != keys.KindJob {
		s.Tx.RewriteExecution(key, e)
	}
	if j := s.Status.JobOf(e); j != nil && e.State == storagev1.ExecutionState_EXECUTION_STATE_WAITING {
		j.HasJournal = true
		s.Tx.PutJob(keys.Job(e.Tenant, e.JobId), j)
	}
}
