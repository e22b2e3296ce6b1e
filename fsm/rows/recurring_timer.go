package rows

import (
	"bytes"
	"encoding/binary"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The value of a recurring job's timer has up to three parts. A timer keeps its form until it is written again.
//
//	queue                 at every level
//	0x00, phase           from bound.PhaseLevel, if the job has a phase row or the next part follows
//	occurrence            from bound.TimerWorkLevel
//
// The occurrence is a byte of flags and the priority, then varints for the incarnation, the timer's delay after the nominal time, its delay
// after the due time and the size of the template, and then the fairness key. It only guides the dispatcher. A firing reads the job.

// These flags share a byte with the priority.
const (
	occurrenceCanWait    = 1 << 7
	occurrenceIsWorkflow = 1 << 6
	occurrencePriority   = occurrenceIsWorkflow - 1
)

// RecurringTimer returns the value of a recurring job's timer, without the occurrence.
func RecurringTimer(queue string, phaseMS int64) []byte {
	if phaseMS == 0 {
		return []byte(queue)
	}
	return binary.AppendUvarint(keys.AppendName(make([]byte, 0, len(queue)+1+binary.MaxVarintLen64), queue), uint64(phaseMS))
}

// RecurringTimerAt returns the value that a shard at the given level writes for j's timer at atMS.
func RecurringTimerAt(level uint32, j *storagev1.Job, phaseMS, atMS int64) []byte {
	const usualNumbers = 16
	t := j.Template
	if level < bound.TimerWorkLevel {
		return RecurringTimer(t.GetQueue(), phaseMS)
	}
	flags := byte(min(t.GetPriority(), occurrencePriority))
	if canWait(t) {
		flags |= occurrenceCanWait
	}
	if len(t.GetSteps()) > 0 {
		flags |= occurrenceIsWorkflow
	}
	b := keys.AppendName(make([]byte, 0, len(t.GetQueue())+len(t.GetFairnessKey())+usualNumbers), t.GetQueue())
	b = append(binary.AppendUvarint(b, uint64(phaseMS)), flags)
	b = binary.AppendUvarint(b, j.Incarnation)
	b = binary.AppendUvarint(b, uint64(atMS-j.NextMs))
	b = binary.AppendUvarint(b, uint64(atMS-j.NextMs-j.Schedule.GetOffsetMs()))
	b = binary.AppendUvarint(b, uint64(t.SizeVT())+t.GetBlobSize())
	return append(b, t.GetFairnessKey()...)
}

// ParseRecurringTimer returns the first two parts of a value.
func ParseRecurringTimer(value []byte) (queue []byte, phaseMS int64) {
	queue, rest, _ := bytes.Cut(value, []byte{0})
	phase, _ := binary.Uvarint(rest)
	return queue, int64(phase)
}

// TimerJobKey returns the key of the row from which a recurring job's timer is most likely to fire, or nil for any other timer.
func TimerJobKey(key, value []byte) []byte {
	if keys.TimerKindOf(key) != keys.TimerRecurring || key[0] != keys.KindTimer {
		return nil
	}
	job := append([]byte{keys.KindJob}, key[1+8+1:]...)
	if _, phaseMS := ParseRecurringTimer(value); phaseMS != 0 {
		return keys.Phase(phaseMS, job)
	}
	return job
}

// workInRecurringTimer returns the work of a timer, or false if its value has no occurrence.
func workInRecurringTimer(t *keys.Timer, value []byte) (TimerWork, bool) {
	queue, rest, _ := bytes.Cut(value, []byte{0})
	_, n := binary.Uvarint(rest)
	if n <= 0 || n == len(rest) {
		return TimerWork{}, false
	}
	flags, rest := rest[n], rest[n+1:]
	var incarnation, afterNominalMS, afterDueMS, templateBytes uint64
	for _, number := range [...]*uint64{&incarnation, &afterNominalMS, &afterDueMS, &templateBytes} {
		if *number, n = binary.Uvarint(rest); n <= 0 {
			return TimerWork{}, false
		}
		rest = rest[n:]
	}
	if flags&occurrenceIsWorkflow != 0 {
		return TimerWork{}, true
	}
	id := t.ID
	id.Kind, id.Incarnation, id.NominalMS = storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, incarnation, t.AtMS-int64(afterNominalMS)
	stream := keys.Stream{Queue: string(queue), Priority: uint32(flags & occurrencePriority), FairnessKey: string(rest)}
	key := keys.ReadyIn(stream, &id, int64(afterNominalMS-afterDueMS))
	return TimerWork{ReadyKey: key, LeaseBytes: scheduledLeaseBytes(key, int(templateBytes)), CanWait: flags&occurrenceCanWait != 0}, true
}
