package keys

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ErrKey is wrapped by errors for a malformed row key.
var ErrKey = errors.New("malformed key")

// Reader parses a key. After the first malformed part, bad stays set and all
// methods return zero values.
type Reader struct {
	s   string
	Bad bool
}

// Read makes one copy of key: the names read from it share it.
func Read(key []byte, kind byte) Reader {
	if len(key) == 0 || key[0] != kind {
		return Reader{Bad: true}
	}
	return Reader{s: string(key[1:])}
}

func (k *Reader) take(n int) string {
	if k.Bad || len(k.s) < n {
		k.Bad = true
		return ""
	}
	head := k.s[:n]
	k.s = k.s[n:]
	return head
}

func (k *Reader) Byte() byte {
	if b := k.take(1); b != "" {
		return b[0]
	}
	return 0
}

func (k *Reader) U32() uint32 {
	if b := k.take(4); b != "" {
		return binary.BigEndian.Uint32([]byte(b))
	}
	return 0
}

func (k *Reader) U64() uint64 {
	if b := k.take(8); b != "" {
		return binary.BigEndian.Uint64([]byte(b))
	}
	return 0
}

func (k *Reader) Time() int64 {
	if b := k.take(8); b != "" {
		return int64(binary.BigEndian.Uint64([]byte(b)) ^ 1<<63)
	}
	return 0
}

func (k *Reader) Name() string {
	i := strings.IndexByte(k.s, 0)
	if k.Bad || i < 0 {
		k.Bad = true
		return ""
	}
	name := k.s[:i]
	k.s = k.s[i+1:]
	return name
}

// ident reads an identity. char is the byte in the position of its kind.
func (k *Reader) ident() (id Identity, char byte) {
	id.Tenant, id.JobID = k.Name(), k.Name()
	id.Incarnation = k.U64()
	char = k.Byte()
	id.NominalMS = k.Time()
	id.Discriminator = k.Name()
	id.Kind, _ = CharKind(char)
	return id, char
}

// End reports whether the key was as expected, with nothing left over.
func (k *Reader) End() bool { return !k.Bad && k.s == "" }

// ParseExecution is the inverse of OfExecution.
func ParseExecution(key []byte, kind byte) (Identity, bool) {
	k := Read(key, kind)
	id, char := k.ident()
	_, ok := CharKind(char)
	return id, ok && k.End()
}

// ParseJob is the inverse of OfJob.
func ParseJob(key []byte, kind byte) (tenant, jobID string, ok bool) {
	k := Read(key, kind)
	tenant, jobID = k.Name(), k.Name()
	return tenant, jobID, k.End()
}

func ParseReady(key []byte) (id Identity, queue, fairness string, priority uint32, ok bool) {
	k := Read(key, KindReady)
	queue = k.Name()
	inverse := k.Byte()
	id.Tenant, fairness = k.Name(), k.Name()
	id.NominalMS = k.Time()
	id.JobID, id.Incarnation = k.Name(), k.U64()
	id.Kind, ok = CharKind(k.Byte())
	id.Discriminator = k.Name()
	if len(k.s) == 4 {
		offsetMS := int64(k.U32())
		id.NominalMS -= offsetMS
		ok = ok && FitsReadyKey(offsetMS)
	}
	if !ok || !k.End() || inverse > bound.MaxPriority {
		return Identity{}, "", "", 0, false
	}
	return id, queue, fairness, bound.MaxPriority - uint32(inverse), true
}

// EndedRef is the parsed key of a history row.
type EndedRef struct {
	Bucket  uint32
	ID      Identity
	Char    byte
	Fencing uint64
}

func ParseEnded(key []byte) (ref EndedRef, ok bool) {
	k := Read(key, KindEnded)
	ref.Bucket = k.U32()
	ref.ID, ref.Char = k.ident()
	switch ref.Char {
	case CharLate:
		ref.Fencing = k.U64()
	case CharSchedule, CharTrigger, CharBackfill, CharRange:
	default:
		return EndedRef{}, false
	}
	return ref, k.End()
}

// MustIdentity is IdentityIn for a stored key. It panics if the key is corrupt.
func MustIdentity(key []byte) Identity {
	parsed, ok := IdentityIn(key)
	if !ok {
		panic(Corrupt(key))
	}
	return parsed
}

// MustEnded is ParseEnded for a stored key. It panics if the key is corrupt.
func MustEnded(key []byte) EndedRef {
	parsed, ok := ParseEnded(key)
	if !ok {
		panic(Corrupt(key))
	}
	return parsed
}

// ReadPart returns a reader of a part of a key.
func ReadPart(b []byte) Reader { return Reader{s: string(b)} }

// ParseBlob is the inverse of Blob.
func ParseBlob(key []byte) (tenant, jobID string, incarnation, version uint64, ok bool) {
	k := Read(key, KindBlob)
	return k.Name(), k.Name(), k.U64(), k.U64(), k.End()
}

// IdentityIn returns the execution that a key names. That of a one-shot's timer lacks
// its incarnation and kind.
func IdentityIn(key []byte) (id Identity, ok bool) {
	switch key[0] {
	case KindReady:
		id, _, _, _, ok = ParseReady(key)
	case KindHeld, KindDead, KindRetrying, KindStep:
		id, ok = ParseExecution(key, key[0])
	case KindEnded:
		ref, parsed := ParseEnded(key)
		_, isExecution := CharKind(ref.Char)
		id, ok = ref.ID, parsed && isExecution
	case KindTimer:
		t, parsed := ParseTimer(key)
		id, ok = t.ID, parsed && (t.Kind == TimerOneShot || t.Kind == TimerRetry || t.Kind == TimerStartDeadline)
	}
	return id, ok
}

// ParsePermits reads the key of permits or grants.
func ParsePermits(key []byte) (of storagev1.LimitOf, name string, ok bool) {
	k := Read(key, KindPermit)
	what := k.Byte()
	of, name = storagev1.LimitOf(k.Byte()), k.Name()
	return of, name, k.End() && (what == PermitOwn || what == PermitGrants)
}

// JobIn returns the job that a key names. For the receipt of a create with a unique or
// debounce key, and for a sequence, the id is the job's tag, which has the same slot.
func JobIn(key []byte) (job JobRef, ok bool) {
	k := Read(key, key[0])
	switch key[0] {
	case KindJob, KindBlob, KindHeld, KindRetrying, KindDead, KindStop, KindParked, KindMonitor, KindAttemptLog, KindSequence, KindRun, KindStep:
	case KindExtended:
		if what := k.Byte(); what != ExtendedRecurring && what != ExtendedJournal {
			return JobRef{}, false
		}
	case KindPhase:
		k.Time()
	case KindIdempotency:
		k.Byte()
	case KindEnded:
		k.U32()
	case KindTimer:
		t, ok := ParseTimer(key)
		return JobRef{t.ID.Tenant, t.ID.JobID}, ok
	case KindReady:
		id, _, _, _, ok := ParseReady(key)
		return JobRef{id.Tenant, id.JobID}, ok
	case KindExpiry:
		if k.Time(); k.Byte() == ExpireRecord {
			k.Byte()
		}
	default:
		return JobRef{}, false
	}
	job = JobRef{k.Name(), k.Name()}
	return job, !k.Bad
}

// The ids of the tasks that belong to one job begin with one of these, and continue with "~tenant~job~".
const (
	TaskBackfill = "backfill"
	TaskResume   = "resume"
	taskMove     = "move"
)

// MoveTaskPrefix starts the ids of the tasks that move a job's executions. The job's version completes them.
func MoveTaskPrefix(tenant, jobID string, incarnation uint64) string {
	return fmt.Sprintf("%s~%s~%s~%d~", taskMove, tenant, jobID, incarnation)
}

// JobOfTask returns the job that a task's id names. ok is false for a bulk task.
func JobOfTask(id string) (job JobRef, ok bool) {
	parts := strings.SplitN(id, "~", 4)
	if len(parts) < 4 || parts[0] != TaskBackfill && parts[0] != TaskResume && parts[0] != taskMove {
		return JobRef{}, false
	}
	return JobRef{parts[1], parts[2]}, true
}

// CorruptRow is the panic value for a row that cannot be decoded. The shard's data can
// no longer be trusted.
type CorruptRow struct{ Key []byte }

func (c CorruptRow) Error() string { return fmt.Sprintf("corrupt row %q", c.Key) }

func Corrupt(key []byte) CorruptRow { return CorruptRow{append([]byte(nil), key...)} }

// ExpiryTarget returns the key of the row that an expiry row removes, if that row must
// exist for as long as the expiry row does. Otherwise it returns nil.
func ExpiryTarget(key []byte) []byte {
	k := Read(key, KindExpiry)
	k.Time()
	var kind byte
	switch k.Byte() {
	case ExpireRecord:
		kind = KindIdempotency
	case ExpireTask:
		kind = KindTask
	case ExpireDead:
		kind = KindDead
	case ExpireAudit:
		kind = KindAudit
	default:
		return nil
	}
	return append([]byte{kind}, k.s...)
}
