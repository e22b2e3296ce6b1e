package rows

import (
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// DecodeTimer reads a timer row. It reads no more of the value than the queue needs.
func DecodeTimer(key, value []byte) (TimerRef, error) {
	t, ok := keys.ParseTimer(key)
	if !ok {
		return TimerRef{}, fmt.Errorf("decode timer %q: %w", key, keys.ErrKey)
	}
	ref := TimerRef{AtMS: t.AtMS, Kind: t.Kind}
	switch t.Kind {
	case keys.TimerRetry, keys.TimerOneShot:
		queue, ok := FieldBytes(value, executionTemplate, templateQueue)
		if !ok {
			return TimerRef{}, fmt.Errorf("decode timer %q: %w", key, errValue)
		}
		ref.Queue, ref.LeaseBytes = string(queue), LeaseBytes(key, value)
	case keys.TimerRecurring:
		queue, _ := ParseRecurringTimer(value)
		ref.Queue = string(queue)
	case keys.TimerLeaseEnd, keys.TimerStartDeadline, keys.TimerExpand, keys.TimerPauseEnd, keys.TimerResume, keys.TimerWake:
	}
	return ref, nil
}

// TimerFlow describes where the execution of a job's timer will wait if it becomes ready.
type TimerFlow struct {
	Queue, Tenant string
	Priority      uint32
	FairnessKey   string
}

// jobRowOfTimer returns the row from which a recurring timer fires, or nil if its job is gone.
func jobRowOfTimer(r Reader, t *keys.Timer, value []byte) []byte {
	key := keys.Job(t.ID.Tenant, t.ID.JobID)
	if _, phaseMS := ParseRecurringTimer(value); phaseMS != 0 {
		if row, ok := r.Get(keys.Phase(phaseMS, key)); ok {
			return row
		}
	}
	row, _ := r.Get(key)
	return row
}

// Field numbers of records.proto that are read without decoding the whole message.
const (
	executionTenant       protowire.Number = 1
	ExecutionJobID        protowire.Number = 2
	executionIncarnation  protowire.Number = 3
	executionTemplate     protowire.Number = 8
	executionState        protowire.Number = 9
	executionKind         protowire.Number = 4
	executionOffset       protowire.Number = 29
	scheduleOffset        protowire.Number = 6
	executionBlocked      protowire.Number = 61
	memberDead            protowire.Number = 5
	ExecutionReadyMS      protowire.Number = 12
	templateQueue         protowire.Number = 1
	templatePriority      protowire.Number = 2
	templateFairness      protowire.Number = 3
	templateBlobSize      protowire.Number = 13
	templateStartDeadline protowire.Number = 10
	templateSequence      protowire.Number = 15
	templateSteps         protowire.Number = 16
	JobSchedule           protowire.Number = 7
	jobTemplate           protowire.Number = 11
	jobIncarnation        protowire.Number = 2
	jobNextMS             protowire.Number = 12
	JobZoneChange         protowire.Number = 32
	JobPhase              protowire.Number = 72
	scheduleEvery         protowire.Number = 2
	ScheduleCron          protowire.Number = 3
	EventRecordAtMS       protowire.Number = 3
	MetaSeal              protowire.Number = 81
)

var errValue = errors.New("malformed value")

// FieldBytes follows a path of length-delimited fields into a message. An absent field
// is empty; ok is false only if the message is malformed.
func FieldBytes(message []byte, path ...protowire.Number) (found []byte, ok bool) {
	for _, want := range path {
		found = nil
		for len(message) > 0 {
			number, wireType, n := protowire.ConsumeTag(message)
			if n < 0 {
				return nil, false
			}
			message = message[n:]
			if number == want && wireType == protowire.BytesType {
				v, n := protowire.ConsumeBytes(message)
				if n < 0 {
					return nil, false
				}
				found = v
				break
			}
			if n = protowire.ConsumeFieldValue(number, wireType, message); n < 0 {
				return nil, false
			}
			message = message[n:]
		}
		message = found
	}
	return found, true
}

// FieldVarint reads a top-level number; 0 when it is absent.
func FieldVarint(message []byte, want protowire.Number) (value uint64, ok bool) {
	for len(message) > 0 {
		number, wireType, n := protowire.ConsumeTag(message)
		if n < 0 {
			return 0, false
		}
		message = message[n:]
		if number == want && wireType == protowire.VarintType {
			v, n := protowire.ConsumeVarint(message)
			return v, n >= 0
		}
		if n = protowire.ConsumeFieldValue(number, wireType, message); n < 0 {
			return 0, false
		}
		message = message[n:]
	}
	return 0, true
}

// field is a top-level field of an encoded message.
type field struct {
	number protowire.Number
	varint uint64
	bytes  []byte
}

// eachField calls fn for the fields of a message, and reports whether it is well formed.
func eachField(message []byte, fn func(field)) bool {
	for len(message) > 0 {
		number, wireType, n := protowire.ConsumeTag(message)
		if n < 0 {
			return false
		}
		f := field{number: number}
		switch message = message[n:]; wireType {
		case protowire.VarintType:
			f.varint, n = protowire.ConsumeVarint(message)
		case protowire.BytesType:
			f.bytes, n = protowire.ConsumeBytes(message)
		default:
			n = protowire.ConsumeFieldValue(number, wireType, message)
		}
		if n < 0 {
			return false
		}
		fn(f)
		message = message[n:]
	}
	return true
}

// MustTimerRef is DecodeTimer for a stored row. It panics if the row is corrupt.
func MustTimerRef(key, value []byte) TimerRef {
	ref, err := DecodeTimer(key, value)
	if err != nil {
		panic(keys.Corrupt(key))
	}
	return ref
}

// QueueIn returns the queue of the execution in a row, without decoding the rest.
func QueueIn(key, value []byte) []byte {
	queue, ok := FieldBytes(value, executionTemplate, templateQueue)
	if !ok {
		panic(keys.Corrupt(key))
	}
	return queue
}

// StateIn returns the state of the execution in a row, without decoding the rest. It is unspecified for a malformed row.
func StateIn(value []byte) storagev1.ExecutionState {
	state, _ := FieldVarint(value, executionState)
	return storagev1.ExecutionState(state)
}

// UnblockedIn is UnblockedMS for an encoded execution.
func UnblockedIn(value []byte) int64 {
	kind, _ := FieldVarint(value, executionKind)
	if wasBlocked, _ := FieldVarint(value, executionBlocked); wasBlocked == 0 && kind != uint64(storagev1.ExecutionKind_EXECUTION_KIND_STEP) {
		return 0
	}
	readyMS, _ := FieldVarint(value, ExecutionReadyMS)
	return int64(readyMS)
}

// IsOneShotRow reports whether a job's row is that of a one-shot job, without decoding it. It is false for a malformed row.
func IsOneShotRow(value []byte) bool {
	schedule, ok := FieldBytes(value, JobSchedule)
	every, okEvery := FieldBytes(schedule, scheduleEvery)
	cron, okCron := FieldBytes(schedule, ScheduleCron)
	return ok && okEvery && okCron && every == nil && cron == nil
}

// JobOfLease returns the job of a leased row, without decoding the rest.
func JobOfLease(key, value []byte) (tenant, jobID []byte) {
	tenant, okTenant := FieldBytes(value, executionTenant)
	jobID, okJob := FieldBytes(value, ExecutionJobID)
	if !okTenant || !okJob {
		panic(keys.Corrupt(key))
	}
	return tenant, jobID
}

// JobStateIn reads the state out of a job's row and nothing else: to decode the whole row would double the time that
// counting takes. Rows have their fields in order of the numbers, and those up to the state are varints.
func JobStateIn(row []byte) (storagev1.JobState, bool) {
	const varint, stateField = 0, 3
	for len(row) > 0 {
		tag, n := binary.Uvarint(row)
		if n <= 0 {
			return 0, false
		}
		if tag>>3 > stateField {
			break
		}
		value, m := binary.Uvarint(row[n:])
		if tag&7 != varint || m <= 0 {
			return 0, false
		}
		if tag>>3 == stateField {
			return storagev1.JobState(value), true
		}
		row = row[n+m:]
	}
	return storagev1.JobState_JOB_STATE_UNSPECIFIED, true
}

// LeaseOverheadBytes covers the parts of a lease that have a fixed maximum size: token, numbers, times and field tags.
const LeaseOverheadBytes = 256

// LeaseBytes is an upper bound on LeaseBytes for the execution in a ready or timer row. It decodes only the blob's size.
//
// The dispatcher uses it to limit the response to a claim. It is never
// stored and decides nothing.
func LeaseBytes(key, value []byte) int {
	// A malformed value is reported by whoever decodes the row.
	template, _ := FieldBytes(value, executionTemplate)
	blobSize, _ := FieldVarint(template, templateBlobSize)
	return LeaseOverheadBytes + 2*len(key) + len(value) + int(blobSize)
}

// TimerRef is a timer of the index, as the wheel needs it.
type TimerRef struct {
	AtMS int64
	Kind keys.TimerKind
	// Queue is set for timers that make an execution ready.
	Queue string
	// LeaseBytes is LeaseBytes of a row that holds its execution, that of a one-shot job or a retry; otherwise 0.
	LeaseBytes int
}
