package check

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// storedJob decodes a job's row or phase row. The job is nil if the row is missing, and also
// if it cannot be decoded, in which case readable is false.
func storedJob(r rows.Reader, key []byte) (j *storagev1.Job, readable bool) {
	value, ok := r.Get(key)
	if !ok {
		return nil, true
	}
	if j = (&storagev1.Job{}); j.UnmarshalVT(value) != nil {
		return nil, false
	}
	return j, true
}

// wholeJob is rows.WholeJob, but returns nil if the phase row is missing or damaged.
func wholeJob(r rows.Reader, key []byte, j *storagev1.Job) *storagev1.Job {
	if j.GetPhaseMs() == 0 {
		return j
	}
	if whole, _ := storedJob(r, keys.Phase(j.PhaseMs, key)); whole.GetPhaseMs() == j.PhaseMs {
		return whole
	}
	return nil
}

// readJob is storedJob for a whole job. A head without its phase row counts as unreadable: its
// watermark is out of date, so firing from it would repeat occurrences.
func readJob(r rows.Reader, key []byte) (j *storagev1.Job, readable bool) {
	if j, readable = storedJob(r, key); j == nil {
		return nil, readable
	}
	j = wholeJob(r, key, j)
	return j, j != nil
}

// firstToDiscard returns the row of an unreadable job that must be discarded first. Executions read a phase row without its head,
// so a damaged one must not outlast the head.
func firstToDiscard(r rows.Reader, key []byte) []byte {
	if head, _ := storedJob(r, key); head.GetPhaseMs() != 0 {
		phase := keys.Phase(head.PhaseMs, key)
		if _, readable := storedJob(r, phase); !readable {
			return phase
		}
	}
	return key
}

// phaseRow checks that a head refers to a phase row. The value is checked with that head.
func (c *checker) phaseRow(key, _ []byte) {
	k := keys.Read(key, keys.KindPhase)
	phase, tenant, jobID := k.Time(), k.Name(), k.Name()
	if head, _ := storedJob(c.r, keys.Job(tenant, jobID)); !k.End() || phase == 0 || head.GetPhaseMs() != phase {
		c.fail(RuleRow, key, "no job refers to the phase row")
	}
}

// isTimerValueOf reports whether value is right for j's recurring timer.
func isTimerValueOf(j *storagev1.Job, value []byte) bool {
	queue := j.Template.GetQueue()
	return string(value) == queue || bytes.Equal(value, rows.RecurringTimer(queue, j.PhaseMs)) ||
		bytes.Equal(value, rows.RecurringTimerAt(bound.TimerWorkLevel, j, j.PhaseMs, series.TimerAt(j)))
}
