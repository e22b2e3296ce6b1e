package fsm

import (
	"encoding/binary"
	"strings"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// MonitorLabel is the label with which a recurring job asks for the time of its last success to be recorded. Its value is the
// longest acceptable time between successes, which the state machine does not interpret.
//
// From level 2, each such job has a monitor row, so that a leader finds them without reading other jobs. Machine.monitors
// includes the names of all those rows, and spares other jobs a read. It may name more, so only the rows decide a result.
const MonitorLabel = "carillon/expect-success"

// monitor is the value of a monitor row.
type monitor struct {
	incarnation uint64
	// sinceMS is when the job got the label. lastSuccessMS is 0 until it succeeds after that.
	sinceMS, lastSuccessMS int64
}

const monitorBytes = 3 * 8

func monitorKey(tenant, jobID string) []byte { return namedKey(KindMonitor, tenant, jobID) }

func (m monitor) encode() []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, monitorBytes), m.incarnation)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(m.sinceMS)), uint64(m.lastSuccessMS))
}

func decodeMonitor(b []byte) (m monitor, ok bool) {
	if len(b) != monitorBytes {
		return monitor{}, false
	}
	return monitor{binary.BigEndian.Uint64(b), int64(binary.BigEndian.Uint64(b[8:])), int64(binary.BigEndian.Uint64(b[16:]))}, true
}

// MonitorValue returns the value of MonitorLabel among a job's labels, if it is there.
func MonitorValue(labels []*storagev1.KeyValue) (value string, ok bool) {
	for _, label := range labels {
		if label.Key == MonitorLabel {
			return label.Value, true
		}
	}
	return "", false
}

func (m *Machine) loadMonitors(r Reader) {
	m.monitors = map[jobName]bool{}
	scanKind(r, KindMonitor, func(key, _ []byte) bool {
		if tenant, jobID, ok := parseJobKey(key, KindMonitor); ok {
			m.monitors[jobName{tenant, jobID}] = true
		}
		return true
	})
}

// updateMonitor adds or removes the monitor row of a job that has changed or, if isSwept is set, whose row was removed.
func (a *apply) updateMonitor(tenant, jobID string, j *storagev1.Job, isSwept bool) {
	_, wanted := MonitorValue(j.Labels)
	wanted = wanted && a.hasJobFeatures() && !isSwept && j.State != storagev1.JobState_JOB_STATE_DELETED && !isOneShot(j)
	if !wanted && !a.m.monitors[jobName{tenant, jobID}] {
		return
	}
	key := monitorKey(tenant, jobID)
	value, exists := a.s.Get(key)
	if !wanted {
		delete(a.m.monitors, jobName{tenant, jobID})
		if exists {
			a.s.Delete(key)
		}
		return
	}
	if m, ok := decodeMonitor(value); !ok || m.incarnation != j.Incarnation {
		a.m.monitors[jobName{strings.Clone(tenant), strings.Clone(jobID)}] = true
		a.s.Set(key, monitor{incarnation: j.Incarnation, sinceMS: a.meta.ClockMs}.encode())
	}
}

// recordSuccess updates the monitor row of e's job, if it has one. A triggered run counts, because that is how an operator makes
// up for a failure. A backfill does not, because it says nothing about the present.
func (a *apply) recordSuccess(e *storagev1.Execution) {
	if !a.m.monitors[jobName{e.Tenant, e.JobId}] || e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL {
		return
	}
	key := monitorKey(e.Tenant, e.JobId)
	value, _ := a.s.Get(key)
	if m, ok := decodeMonitor(value); ok && m.incarnation == e.Incarnation {
		m.lastSuccessMS = a.meta.ClockMs
		a.s.Set(key, m.encode())
	}
}

// MonitoredJob is a recurring job that has MonitorLabel.
type MonitoredJob struct {
	Tenant, JobID, Queue string
	// Interval is the value of the label.
	Interval string
	// SinceMS is when the job got the label. LastSuccessMS is 0 if it has not succeeded since.
	SinceMS, LastSuccessMS int64
	Paused                 bool
}

// MonitoredJobs returns the monitored jobs among a shard's first limit monitor rows, ordered by tenant and id. It leaves out
// jobs whose schedule has ended.
func MonitoredJobs(r Reader, limit int) []MonitoredJob {
	var jobs []MonitoredJob
	scanKind(r, KindMonitor, func(key, value []byte) bool {
		if limit--; limit < 0 {
			return false
		}
		tenant, jobID, okKey := parseJobKey(key, KindMonitor)
		m, okValue := decodeMonitor(value)
		row, exists := r.Get(JobKey(tenant, jobID))
		j := &storagev1.Job{}
		if !okKey || !okValue || !exists || j.UnmarshalVT(row) != nil || j.Incarnation != m.incarnation {
			return true // verification reports damaged rows
		}
		interval, _ := MonitorValue(j.Labels)
		if isPaused := j.State == storagev1.JobState_JOB_STATE_PAUSED; isPaused || j.State == storagev1.JobState_JOB_STATE_ACTIVE {
			jobs = append(jobs, MonitoredJob{
				Tenant: tenant, JobID: jobID, Queue: eventQueue(j), Interval: interval, SinceMS: m.sinceMS, LastSuccessMS: m.lastSuccessMS,
				Paused: isPaused,
			})
		}
		return true
	})
	return jobs
}

// monitorRow checks only the form of the row. One without a job is harmless, because readers ignore it.
func (c *checker) monitorRow(key, value []byte) {
	_, _, okKey := parseJobKey(key, KindMonitor)
	if _, okValue := decodeMonitor(value); !okKey || !okValue {
		c.fail(RuleRow, key, "the row cannot be decoded")
	}
}
