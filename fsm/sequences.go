package fsm

import (
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/query"
	"github.com/carillon-scheduler/carillon/fsm/internal/spec"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// With these, CountByQueue counts blocked executions and stalled sequences. CountedStates does not include them.
const (
	CountedBlocked = query.CountedBlocked
	CountedStalled = query.CountedStalled
)

// ScanBlocked calls fn for the jobs behind e in its sequence, up to the next dead letter or until fn returns false. It does nothing
// unless e is the head, or a dead letter that holds a position.
func ScanBlocked(r Reader, e *storagev1.Execution, fn func(jobID string) bool) {
	query.ScanBlocked(r, e, fn)
}

// ScanDeadMembers examines up to maxRows dead letters that hold a position in a sequence, and calls fn for those that match.
func ScanDeadMembers(r Reader, filter *storagev1.Selection, maxRows int, fn func(*storagev1.Execution)) {
	query.ScanDeadMembers(r, filter, maxRows, fn)
}

// MayBeInSequence reports whether the id of an execution's job has a tag, and was not generated for a unique or debounce key.
func MayBeInSequence(id Identity) bool {
	tag := keys.LeadingTag(id.JobID)
	prefix, hasKeyedSuffix := strings.CutSuffix(id.JobID, spec.KeyedJobID("-", id.Incarnation))
	return tag != "" && !(hasKeyedSuffix && len(prefix+"-") == len(idhash.KeyPrefix(tag, "", "", "")))
}
