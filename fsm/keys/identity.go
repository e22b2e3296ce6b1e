package keys

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Identity uniquely identifies an execution. Its string form is the execution id.
type Identity struct {
	Tenant        string
	JobID         string
	Incarnation   uint64
	Kind          storagev1.ExecutionKind
	NominalMS     int64
	Discriminator string
}

// IdentityOf returns e's identity.
func IdentityOf(e *storagev1.Execution) Identity {
	return Identity{e.Tenant, e.JobId, e.Incarnation, e.Kind, e.NominalMs, e.Discriminator}
}

func (id *Identity) size() int {
	return len(id.Tenant) + len(id.JobID) + len(id.Discriminator) + 3 + 8 + 1 + 8
}

// String is the execution id: tenant~job~incarnation~kind~nominal, and ~discriminator if there is one.
func (id Identity) String() string {
	var buf [128]byte
	b := append(append(append(append(buf[:0], id.Tenant...), '~'), id.JobID...), '~')
	b = append(strconv.AppendUint(b, id.Incarnation, 10), '~', KindChar(id.Kind), '~')
	b = strconv.AppendInt(b, id.NominalMS, 10)
	if id.Discriminator != "" {
		b = append(append(b, '~'), id.Discriminator...)
	}
	return string(b)
}

// ErrExecutionID is wrapped by errors for a malformed execution id.
var ErrExecutionID = errors.New("malformed execution id")

// ExecutionID returns e's id.
func ExecutionID(e *storagev1.Execution) string { return IdentityOf(e).String() }

// ParseExecutionID is String's inverse: it accepts nothing that String does not make.
func ParseExecutionID(s string) (Identity, error) {
	var id Identity
	var parts [5]string
	rest, more := s, true
	for i := range parts {
		if !more {
			return Identity{}, fmt.Errorf("parse %q: %w", s, ErrExecutionID)
		}
		parts[i], rest, more = strings.Cut(rest, "~")
	}
	id.Tenant, id.JobID, id.Discriminator = parts[0], parts[1], rest
	if more && rest == "" || !bound.IsID(id.Tenant) || !bound.IsID(id.JobID) || !bound.IsName(rest) || len(parts[3]) != 1 {
		return Identity{}, fmt.Errorf("parse %q: %w", s, ErrExecutionID)
	}
	var ok, okInc, okNominal bool
	id.Kind, ok = CharKind(parts[3][0])
	id.Incarnation, okInc = parseDecimal(parts[2])
	id.NominalMS, okNominal = parseSigned(parts[4])
	if !ok || !okInc || !okNominal {
		return Identity{}, fmt.Errorf("parse %q: %w", s, ErrExecutionID)
	}
	return id, nil
}

// parseDecimal accepts a number only as it is printed: one spelling for each.
func parseDecimal(s string) (uint64, bool) {
	n, err := strconv.ParseUint(s, 10, 64)
	return n, err == nil && (s[0] != '0' || s == "0") && s[0] != '+'
}

func parseSigned(s string) (int64, bool) {
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || s[0] == '+' || s == "-0" {
		return 0, false
	}
	digits := strings.TrimPrefix(s, "-")
	return n, digits[0] != '0' || digits == "0"
}

// JobRef names a job.
type JobRef struct{ Tenant, JobID string }

// JobIncarnation names one incarnation of a job.
type JobIncarnation struct {
	Tenant, JobID string
	Incarnation   uint64
}

// ScheduledIdentity returns the identity of the execution of a job's occurrence.
func ScheduledIdentity(tenant, jobID string, j *storagev1.Job, nominalMS int64) Identity {
	return Identity{tenant, jobID, j.Incarnation, storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, nominalMS, ""}
}

func OneShotIdentity(tenant, jobID string, j *storagev1.Job) Identity {
	return ScheduledIdentity(tenant, jobID, j, j.Schedule.GetAtMs())
}

// IdentityHash hashes an execution's identity. Collisions are resolved by comparing
// whole identities.
func IdentityHash(id *Identity) uint64 {
	var buf [256]byte
	return xxhash.Sum64(AppendIdentity(buf[:0], id, KindChar(id.Kind)))
}

// Slots is the number of hash slots. It never changes; slots move between shards.
const Slots = 4096

// Slot returns a job's hash slot. It hashes the tenant and the id's tag, which is the
// text in the first {…} if that is not empty, and otherwise the whole id.
//
// All hashes are xxHash64 with seed 0, over bytes that start with their purpose.
// Replicas of different versions must agree on them, so they must never change. Golden tests check this.
func Slot(tenant, jobID string) uint16 {
	var buf [128]byte
	b := append(append(append(buf[:0], tenant...), 0), hashedPart(jobID)...)
	return uint16(xxhash.Sum64(b) % Slots)
}

// hashedPart returns the text of a job id's first {tag}, or the whole id if it has none.
func hashedPart(jobID string) string {
	if i := strings.IndexByte(jobID, '{'); i >= 0 {
		if j := strings.IndexByte(jobID[i:], '}'); j > 1 {
			return jobID[i+1 : i+j]
		}
	}
	return jobID
}
