package rows

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Jitter and interval anchors make recurring jobs fire in an order that is unrelated to their
// ids. Stored by id, every firing would read and rewrite a random block. From bound.PhaseLevel,
// an active recurring job with a phase (see series.Phase) therefore has two rows:
//
//   - Its phase row holds the whole job. These rows sort by phase, so jobs that fire one after
//     the other are adjacent. A firing changes only this row.
//   - Its head, at the job's usual key, names the phase. It has the job's state and definition
//     without the payload. Its progress (see clearProgress) is that of the last other change.
//
// JobAt and WholeJob hide the difference from readers, and txn.Tx.PutJob from writers.

// Head returns the head of a job that has a phase row.
func Head(j *storagev1.Job) *storagev1.Job {
	head := j.CloneVT()
	head.Horizon = nil
	if head.Template != nil {
		head.Template.Payload = nil
	}
	return head
}

// IsHeadOf reports whether head agrees with j in everything but its progress.
func IsHeadOf(head, j *storagev1.Job) bool {
	a, b := head.CloneVT(), Head(j)
	clearProgress(a)
	clearProgress(b)
	return bytes.Equal(MustEncode(a.MarshalVT()), MustEncode(b.MarshalVT()))
}

// clearProgress clears the fields that change as a job's occurrences are decided and end.
func clearProgress(j *storagev1.Job) {
	j.WatermarkMs, j.NextMs, j.TimerMs, j.Runs, j.Failures, j.Horizon = 0, 0, 0, 0, 0, nil
	j.LiveMs, j.QueuedMs, j.QueuedLateMs, j.RemovedRuns, j.ExtraRunIsLive = nil, nil, nil, nil, false
	j.Parked, j.WindowFromMs, j.HeldRule = false, 0, storagev1.CatchUp_CATCH_UP_UNSPECIFIED
}

// WholeJob returns j, which was decoded from the row at key, or its phase row if j is a head.
func WholeJob(r Reader, key []byte, j *storagev1.Job) *storagev1.Job {
	for j.GetPhaseMs() != 0 {
		phaseKey := keys.Phase(j.PhaseMs, key)
		if whole := storedJob(r, phaseKey); whole != nil {
			return whole
		}
		// Unless r is a snapshot, the job may have changed since j was read.
		again := storedJob(r, key)
		if again == nil { // an I/O error, which the reader reports
			break
		}
		if again.Incarnation == j.Incarnation && again.Version == j.Version && again.PhaseMs == j.PhaseMs {
			panic(keys.Corrupt(phaseKey))
		}
		j = again
	}
	return j
}

// JobWithPhase is JobAt for a caller that can guess the job's phase. A right guess saves
// reading the head.
func JobWithPhase(r Reader, key []byte, phaseMS int64) *storagev1.Job {
	if phaseMS != 0 {
		if j := storedJob(r, keys.Phase(phaseMS, key)); j != nil {
			return j
		}
	}
	return JobAt(r, key)
}

// ReadJobWithPhase is ReadJob for a caller that can guess the job's phase. A right guess saves a read.
func ReadJobWithPhase(r Reader, job keys.JobRef, phaseMS int64) *storagev1.Job {
	return JobWithPhase(r, keys.Job(job.Tenant, job.JobID), phaseMS)
}
