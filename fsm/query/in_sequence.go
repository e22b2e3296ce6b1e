package query

import (
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
)

// MayBeInSequence reports whether the id of an execution's job has a tag, and was not generated for a unique or debounce key.
func MayBeInSequence(id keys.Identity) bool {
	tag := keys.LeadingTag(id.JobID)
	prefix, hasKeyedSuffix := strings.CutSuffix(id.JobID, spec.KeyedJobID("-", id.Incarnation))
	return tag != "" && !(hasKeyedSuffix && len(prefix+"-") == len(idhash.KeyPrefix(tag, "", "", "")))
}
