package txn

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// PhaseOf returns the phase under which j is to be stored, or 0 if it gets no phase row.
func (tx *Tx) PhaseOf(j *storagev1.Job) int64 {
	if tx.Meta.Level < bound.PhaseLevel || j.State != storagev1.JobState_JOB_STATE_ACTIVE {
		return 0
	}
	return series.Phase(j)
}

// PutJob stores the job whose key is key, and creates, moves or removes its phase row. j must
// be a whole job, not a head.
func (tx *Tx) PutJob(key []byte, j *storagev1.Job) {
	phase := tx.PhaseOf(j)
	if j.PhaseMs != 0 && j.PhaseMs != phase {
		tx.Delete(keys.Phase(j.PhaseMs, key))
	}
	if j.PhaseMs = phase; phase == 0 {
		tx.Put(key, j)
		return
	}
	tx.Put(keys.Phase(phase, key), j)
	tx.Put(key, rows.Head(j))
}

// PutProgress is PutJob for a job of which only the progress has changed, unless it has also
// ceased to be active. It leaves the head alone.
func (tx *Tx) PutProgress(key []byte, j *storagev1.Job) {
	if j.PhaseMs == 0 || j.PhaseMs != tx.PhaseOf(j) {
		tx.PutJob(key, j)
		return
	}
	tx.Put(keys.Phase(j.PhaseMs, key), j)
}

// RewriteExecution stores e at its current key, after a change that concerns neither its state nor the dispatcher.
func (tx *Tx) RewriteExecution(key []byte, e *storagev1.Execution) {
	if key[0] == keys.KindReady || key[0] == keys.KindLeased {
		tx.Put(bytes.Clone(key), e)
	} else {
		tx.Set(bytes.Clone(key), rows.EncodeNamed(e))
	}
}
