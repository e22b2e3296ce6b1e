package keys

import "encoding/binary"

// TimerKind says what a timer does. At one instant lower kinds fire first.
type TimerKind byte

const (
	// TimerLeaseEnd checks the leases of one entry for expiry and attempt timeouts:
	// ref = first fencing number, value = last.
	TimerLeaseEnd TimerKind = 1
	// TimerRetry makes a retrying execution ready: ref = identity, value = the execution.
	TimerRetry TimerKind = 2
	// TimerStartDeadline expires an execution that has not started: ref = identity, value = its ready key.
	TimerStartDeadline TimerKind = 3
	// TimerOneShot fires a one-shot: ref = tenant and job, value = its execution.
	TimerOneShot TimerKind = 4
	// TimerRecurring fires a recurring job: ref = tenant and job, value = its queue, its phase and a summary of its template.
	TimerRecurring TimerKind = 5
	// TimerExpand asks for a cron job's next instants: ref = tenant and job, no value.
	TimerExpand TimerKind = 6
	// TimerPauseEnd ends a pause of a queue, a tenant or a rule: ref = which of them, and its name; no value.
	TimerPauseEnd TimerKind = 7
	// TimerResume resumes a paused job: ref = tenant and job, no value.
	TimerResume TimerKind = 8
	// TimerWake continues a workflow run or unblocks the head of a sequence, if the entry that made that necessary was full. It also
	// marks the deadline of a run:
	// ref = RunIdentity or the head's identity, no value.
	TimerWake TimerKind = 9
)

// Timer is the parsed key of a timer row.
type Timer struct {
	AtMS  int64
	Kind  TimerKind
	First uint64
	// ID has only tenant and job for one-shots, recurring and paused jobs.
	ID Identity
	// Scope and name identify the paused queue, tenant or rule.
	Scope byte
	Name  string
}

func ParseTimer(key []byte) (t Timer, ok bool) {
	k := Read(key, KindTimer)
	t.AtMS = k.Time()
	t.Kind = TimerKind(k.Byte())
	switch t.Kind {
	case TimerLeaseEnd:
		t.First = k.U64()
	case TimerRetry, TimerStartDeadline, TimerWake:
		var char byte
		t.ID, char = k.ident()
		if _, known := CharKind(char); !known {
			return Timer{}, false
		}
	case TimerPauseEnd:
		t.Scope, t.Name = k.Byte(), k.Name()
		if t.Scope != ScopeQueue && t.Scope != ScopeTenant && t.Scope != ScopeRule {
			return Timer{}, false
		}
	case TimerOneShot, TimerRecurring, TimerExpand, TimerResume:
		t.ID.Tenant, t.ID.JobID, t.ID.NominalMS = k.Name(), k.Name(), t.AtMS
	default:
		return Timer{}, false
	}
	return t, k.End()
}

// MustTimer is ParseTimer for a stored key. It panics if the key is corrupt.
func MustTimer(key []byte) Timer {
	parsed, ok := ParseTimer(key)
	if !ok {
		panic(Corrupt(key))
	}
	return parsed
}

// TimerKindOf is the kind of a timer's key.
func TimerKindOf(key []byte) TimerKind {
	if len(key) < 1+8+1 {
		return 0
	}
	return TimerKind(key[1+8])
}

// TimerTime returns the time in a timer's key, or false for any other key.
func TimerTime(key []byte) (atMS int64, ok bool) {
	if len(key) < 1+8 || key[0] != KindTimer {
		return 0, false
	}
	return int64(binary.BigEndian.Uint64(key[1:]) ^ 1<<63), true
}

// TimerStart returns the first possible key of a timer at ms.
func TimerStart(ms int64) []byte { return AppendTime(append(make([]byte, 0, 9), KindTimer), ms) }

func JobTimer(ms int64, kind TimerKind, tenant, jobID string) []byte {
	b := make([]byte, 0, 1+8+1+len(tenant)+1+len(jobID)+1)
	b = append(AppendTime(append(b, KindTimer), ms), byte(kind))
	return AppendName(AppendName(b, tenant), jobID)
}

func ExecutionTimer(ms int64, kind TimerKind, id *Identity) []byte {
	b := make([]byte, 0, 1+8+1+id.size())
	b = append(AppendTime(append(b, KindTimer), ms), byte(kind))
	return AppendIdentity(b, id, KindChar(id.Kind))
}

func LeaseTimer(ms int64, first uint64) []byte {
	b := make([]byte, 0, 1+8+1+8)
	b = append(AppendTime(append(b, KindTimer), ms), byte(TimerLeaseEnd))
	return binary.BigEndian.AppendUint64(b, first)
}

// PauseTimer returns the key of a pause's end timer.
func PauseTimer(ms int64, of byte, name string) []byte {
	b := make([]byte, 0, 1+8+1+1+len(name)+1)
	b = append(AppendTime(append(b, KindTimer), ms), byte(TimerPauseEnd), of)
	return AppendName(b, name)
}
