package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// oneShotRun says how far a one-shot job's scheduled execution has come.
type oneShotRun struct {
	// waiting means that the job has not fired. It may be paused.
	waiting bool
	// finished means that the execution has ended or is a dead letter.
	finished bool
	// execution and key are its row, unless it is waiting, leased or purged.
	execution *storagev1.Execution
	key       []byte
}

// isDueUnstarted reports whether the execution is ready or held and has never been leased.
func (r *oneShotRun) isDueUnstarted() bool {
	return r.execution != nil && !r.finished && r.execution.FirstStartedMs == 0
}

// locateOneShot finds the scheduled execution of a one-shot job that is not deleted.
// Unlike Find, it reads a small number of rows however many leases there are.
func locateOneShot(r Reader, tenant, jobID string, j *storagev1.Job) oneShotRun {
	if _, e := findWaiting(r, tenant, jobID, j); e != nil || j.Template != nil {
		return oneShotRun{waiting: true}
	}
	f, id := newFinder(r, 0), oneShotIdentity(tenant, jobID, j)
	if e, key := f.inStream(&id, j.Queue, j.Priority, j.FairnessKey); e != nil {
		return oneShotRun{execution: e, key: key}
	}
	for _, lookup := range [...]func(*Identity) (*storagev1.Execution, []byte){f.held, f.retrying, f.dead, f.ended} {
		if e, key := lookup(&id); e != nil {
			return oneShotRun{execution: e, key: key, finished: key[0] == KindDead || key[0] == KindEnded}
		}
	}
	// Only a lease is left, unless the job was triggered: it then outlives its purged
	// dead letter.
	return oneShotRun{finished: j.Triggered && !mayBeLeased(r, &id)}
}

// mayBeLeased returns true if id is leased, or if a bounded search cannot rule that out.
func mayBeLeased(r Reader, id *Identity) bool {
	f := newFinder(r, MaxBatch)
	e, _ := f.leased(id)
	return e != nil || f.exceeded()
}

// FinishedJob describes a job that will not fire again.
type FinishedJob struct {
	// Job is the job's row or tombstone.
	Job *storagev1.Job
	// Execution is a one-shot job's execution, if it is still stored.
	Execution *storagev1.Execution
}

// ReadFinished reports whether a job is deleted, is recurring and exhausted, or is a
// one-shot job whose execution has ended or is a dead letter. It does not scan the
// backlog.
func ReadFinished(r Reader, tenant, jobID string) (FinishedJob, bool) {
	j := ReadJob(r, tenant, jobID)
	switch {
	case j == nil:
		return FinishedJob{}, false
	case j.State == storagev1.JobState_JOB_STATE_DELETED:
		return FinishedJob{Job: j}, true
	case !isOneShot(j):
		return FinishedJob{Job: j}, isExhausted(j)
	}
	run := locateOneShot(r, tenant, jobID, j)
	return FinishedJob{Job: j, Execution: run.execution}, run.finished
}
