package jobstore

import (
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Monitors records the last success of the recurring jobs that have the monitor label.
type Monitors struct {
	Tx *txn.Tx

	// names includes every job that has a monitor row, which spares other jobs a read. It may
	// include more, so only the rows decide a result.
	names map[keys.JobRef]bool
}

func (ms *Monitors) Load(r rows.Reader) {
	ms.names = map[keys.JobRef]bool{}
	rows.ScanKind(r, keys.KindMonitor, func(key, _ []byte) bool {
		if tenant, jobID, ok := keys.ParseJob(key, keys.KindMonitor); ok {
			ms.names[keys.JobRef{Tenant: tenant, JobID: jobID}] = true
		}
		return true
	})
}

// JobChanged adds or removes the monitor row of a job that has changed or, if isSwept is set, whose row was removed.
func (ms *Monitors) JobChanged(tenant, jobID string, j *storagev1.Job, isSwept bool) {
	_, wanted := rows.MonitorValue(j.Labels)
	wanted = wanted && ms.Tx.HasJobFeatures() && !isSwept && j.State != storagev1.JobState_JOB_STATE_DELETED && !series.IsOneShot(j)
	if !wanted && !ms.names[keys.JobRef{Tenant: tenant, JobID: jobID}] {
		return
	}
	key := keys.Monitor(tenant, jobID)
	value, exists := ms.Tx.Get(key)
	if !wanted {
		delete(ms.names, keys.JobRef{Tenant: tenant, JobID: jobID})
		if exists {
			ms.Tx.Delete(key)
		}
		return
	}
	if m, ok := rows.DecodeMonitor(value); !ok || m.Incarnation != j.Incarnation {
		ms.names[keys.JobRef{Tenant: strings.Clone(tenant), JobID: strings.Clone(jobID)}] = true
		ms.Tx.Set(key, rows.Monitor{Incarnation: j.Incarnation, SinceMS: ms.Tx.Meta.ClockMs}.Encode())
	}
}

// RecordSuccess updates the monitor row of e's job, if it has one. A triggered run counts, because that is how an operator makes
// up for a failure. A backfill does not, because it says nothing about the present, and neither does a single step.
func (ms *Monitors) RecordSuccess(e *storagev1.Execution) {
	if !ms.names[keys.JobRef{Tenant: e.Tenant, JobID: e.JobId}] || e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL || rows.IsStep(e) {
		return
	}
	key := keys.Monitor(e.Tenant, e.JobId)
	value, _ := ms.Tx.Get(key)
	if m, ok := rows.DecodeMonitor(value); ok && m.Incarnation == e.Incarnation {
		m.LastSuccessMS = ms.Tx.Meta.ClockMs
		ms.Tx.Set(key, m.Encode())
	}
}
