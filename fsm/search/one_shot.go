package search

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// OneShotRun says how far a one-shot job's scheduled execution has come.
type OneShotRun struct {
	// Waiting means that the job has not fired. It may be paused.
	Waiting bool
	// Finished means that the execution has ended or is a dead letter.
	Finished bool
	// Execution and key are its row, unless it is waiting, leased or purged.
	Execution *storagev1.Execution
	Key       []byte
}

// IsDueUnstarted reports whether the execution is ready or held and has never been leased.
func (r *OneShotRun) IsDueUnstarted() bool {
	return r.Execution != nil && !r.Finished && r.Execution.FirstStartedMs == 0
}

// LocateOneShot finds the scheduled execution of a one-shot job that is not deleted.
// Unlike Find, it reads a small number of rows however many leases there are.
func LocateOneShot(r rows.Reader, tenant, jobID string, j *storagev1.Job) OneShotRun {
	if _, e := Waiting(r, tenant, jobID, j); e != nil || j.Template != nil {
		return OneShotRun{Waiting: true}
	}
	f, id := NewFinder(r, 0), keys.OneShotIdentity(tenant, jobID, j)
	if e, key := f.InStream(&id, j.Queue, j.Priority, j.FairnessKey); e != nil {
		return OneShotRun{Execution: e, Key: key}
	}
	for _, lookup := range [...]func(*keys.Identity) (*storagev1.Execution, []byte){f.Held, f.Retrying, f.Dead, f.Ended} {
		if e, key := lookup(&id); e != nil {
			return OneShotRun{Execution: e, Key: key, Finished: key[0] == keys.KindDead || key[0] == keys.KindEnded}
		}
	}
	// Only a lease is left, unless the job was triggered: it then outlives its purged
	// dead letter.
	return OneShotRun{Finished: j.Triggered && !mayBeLeased(r, &id)}
}

// mayBeLeased returns true if id is leased, or if a bounded search cannot rule that out.
func mayBeLeased(r rows.Reader, id *keys.Identity) bool {
	f := NewFinder(r, bound.MaxBatch)
	e, _ := f.leased(id)
	return e != nil || f.Exceeded()
}

// Waiting returns the row of a one-shot job that waits for its time, or nil if the job has
// fired, is paused, or recurs.
func Waiting(r rows.Reader, tenant, jobID string, j *storagev1.Job) (key []byte, e *storagev1.Execution) {
	if !series.IsOneShot(j) {
		return nil, nil
	}
	key = keys.JobTimer(j.Schedule.GetAtMs(), keys.TimerOneShot, tenant, jobID)
	value, ok := r.Get(key)
	if !ok {
		return nil, nil
	}
	e = rows.DecodeNamed(key, value, &keys.Identity{Tenant: tenant, JobID: jobID, NominalMS: j.Schedule.GetAtMs()})
	if e.Incarnation != j.Incarnation {
		return nil, nil
	}
	return key, e
}

// TemplateOf returns the job's template from its own row or its timer, or nil for a
// one-shot job that has fired.
func TemplateOf(r rows.Reader, tenant, jobID string, j *storagev1.Job) *storagev1.Template {
	if j.Template != nil {
		return j.Template
	}
	_, e := Waiting(r, tenant, jobID, j)
	return e.GetTemplate()
}

// PausedOneShot returns the waiting execution of a one-shot job that was paused before
// it fired, and nil for any other job. That execution has no row of its own.
func PausedOneShot(name keys.JobRef, j *storagev1.Job) *storagev1.Execution {
	if !series.IsOneShot(j) || j.Template == nil {
		return nil
	}
	return &storagev1.Execution{
		Tenant: name.Tenant, JobId: name.JobID, Incarnation: j.Incarnation, JobVersion: j.Version, OneShot: true,
		Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, NominalMs: j.Schedule.AtMs, Template: j.Template,
		HasJournal: j.HasJournal, Parent: j.Parent,
	}
}

// UnleasedOneShot returns the scheduled execution of a one-shot job if that is unfinished and not leased. key is the job's if it was
// paused before it fired.
func UnleasedOneShot(r rows.Reader, tenant, jobID string) (e *storagev1.Execution, key []byte) {
	j := rows.ReadJob(r, tenant, jobID)
	if j == nil {
		return nil, nil
	}
	if e = PausedOneShot(keys.JobRef{Tenant: tenant, JobID: jobID}, j); e != nil {
		return e, keys.Job(tenant, jobID)
	}
	f, id := NewFinder(r, 0), keys.OneShotIdentity(tenant, jobID, j)
	for _, lookup := range [...]func(*keys.Identity) (*storagev1.Execution, []byte){f.Waiting, f.Held, f.Retrying} {
		if e, key = lookup(&id); e != nil {
			return e, key
		}
	}
	return f.InStream(&id, j.Queue, j.Priority, j.FairnessKey)
}

// AwaitedPredecessor returns the unfinished job that the debounced job j has to wait for, or "". j may be nil.
func AwaitedPredecessor(r rows.Reader, tenant, jobID string, j *storagev1.Job) string {
	if j.GetPredecessor() == "" {
		return ""
	}
	old := rows.ReadJob(r, tenant, j.Predecessor)
	if old.GetSuccessor() != jobID || old.State == storagev1.JobState_JOB_STATE_DELETED ||
		LocateOneShot(r, tenant, j.Predecessor, old).Finished {
		return ""
	}
	return j.Predecessor
}
