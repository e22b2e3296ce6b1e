package rows

import (
	"cmp"
	"encoding/binary"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// JobAt returns the job at key, or nil. It shares memory with the row.
func JobAt(r Reader, key []byte) *storagev1.Job { return WholeJob(r, key, storedJob(r, key)) }

// storedJob decodes the job, head or phase row at key. It returns nil if there is none.
func storedJob(r Reader, key []byte) *storagev1.Job {
	value, ok := r.Get(key)
	if !ok {
		return nil
	}
	j := &storagev1.Job{}
	if j.UnmarshalVTUnsafe(value) != nil {
		panic(keys.Corrupt(key))
	}
	return j
}

// ReadJob returns a job's row, nil when there is none. It must not be changed.
func ReadJob(r Reader, tenant, jobID string) *storagev1.Job { return JobAt(r, keys.Job(tenant, jobID)) }

// DecodeJob decodes a job's row, which may be only a head; see WholeJob.
func DecodeJob(key, value []byte) (keys.JobRef, *storagev1.Job) {
	tenant, jobID, ok := keys.ParseJob(key, keys.KindJob)
	j := &storagev1.Job{}
	if !ok || j.UnmarshalVT(value) != nil {
		panic(keys.Corrupt(key))
	}
	return keys.JobRef{Tenant: tenant, JobID: jobID}, j
}

// PeekJob is DecodeJob, but the job shares memory with value.
func PeekJob(key, value []byte) (keys.JobRef, *storagev1.Job) {
	tenant, jobID, ok := keys.ParseJob(key, keys.KindJob)
	j := &storagev1.Job{}
	if !ok || j.UnmarshalVTUnsafe(value) != nil {
		panic(keys.Corrupt(key))
	}
	return keys.JobRef{Tenant: tenant, JobID: jobID}, j
}

// JobQueue returns a job's queue. It is empty for a recurring job's tombstone.
func JobQueue(j *storagev1.Job) string { return cmp.Or(j.Template.GetQueue(), j.Queue) }

// Stop is a job's stop marker. It makes the job's live executions be held or cancelled
// when they are next touched.
type Stop struct {
	Paused bool
	// DeletedTo is the last incarnation that was deleted; 0: none.
	DeletedTo uint64
}

func (s Stop) Encode() []byte {
	state := byte(storagev1.JobState_JOB_STATE_ACTIVE)
	if s.Paused {
		state = byte(storagev1.JobState_JOB_STATE_PAUSED)
	}
	return append([]byte{state}, EncodeU64(s.DeletedTo)...)
}

func DecodeStop(b []byte) (Stop, bool) {
	if len(b) != 9 {
		return Stop{}, false
	}
	to, ok := DecodeU64(b[1:])
	return Stop{Paused: b[0] == byte(storagev1.JobState_JOB_STATE_PAUSED), DeletedTo: to}, ok
}

// MonitorLabel is the label with which a recurring job asks for the time of its last success to be recorded. Its value is the
// longest acceptable time between successes, which the state machine does not interpret.
//
// From level 2, each such job has a monitor row, so that a leader finds them without reading other jobs.
const MonitorLabel = "carillon/expect-success"

// Monitor is the value of a monitor row.
type Monitor struct {
	Incarnation uint64
	// SinceMS is when the job got the label. LastSuccessMS is 0 until it succeeds after that.
	SinceMS, LastSuccessMS int64
}

const monitorBytes = 3 * 8

func (m Monitor) Encode() []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, monitorBytes), m.Incarnation)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(m.SinceMS)), uint64(m.LastSuccessMS))
}

func DecodeMonitor(b []byte) (m Monitor, ok bool) {
	if len(b) != monitorBytes {
		return Monitor{}, false
	}
	return Monitor{binary.BigEndian.Uint64(b), int64(binary.BigEndian.Uint64(b[8:])), int64(binary.BigEndian.Uint64(b[16:]))}, true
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

// SetStream records in a one-shot job's row which stream its execution is in while
// ready.
func SetStream(j *storagev1.Job, t *storagev1.Template) {
	j.Queue, j.Priority, j.FairnessKey = t.Queue, t.Priority, t.FairnessKey
}

// PredecessorEntry returns the entry of Job.live_ms that stands for a lease of a deleted job.
func PredecessorEntry(fencing uint64) int64 { return -int64(fencing) }

// Payload returns a template's payload, reading its blob row if it has one. ok is
// false if the blob is gone.
func Payload(r Reader, tenant, jobID string, incarnation uint64, t *storagev1.Template) (payload []byte, ok bool) {
	if t.GetBlobVersion() == 0 {
		return t.GetPayload(), true
	}
	value, ok := r.Get(keys.Blob(tenant, jobID, incarnation, t.BlobVersion))
	return append([]byte(nil), value...), ok
}
