package spec

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func validSequence(c *storagev1.CreateJob) *result.Refusal {
	switch s := c.Template.Sequence; {
	case s == nil:
	case s.Key == "" || !bound.IsName(s.Key):
		return result.Invalid("sequence_key", "malformed")
	case keys.LeadingTag(c.JobId) == "": // it keeps the sequence in one slot
		return result.Invalid("job_id", "must begin with a {tag} in a sequence")
	case c.Schedule != nil && series.Recurs(c.Schedule), c.UniqueKey != "", c.DebounceKey != "":
		return result.Invalid("sequence_key", "is only for one-shot jobs without a unique or debounce key")
	}
	return nil
}

// SequenceRefusal refuses a change that would break the order of a sequence.
func SequenceRefusal(field, change string) *result.Refusal {
	return &result.Refusal{Code: result.FailedPrecondition, Field: field, Message: "a job in a sequence cannot be " + change}
}

func sequenceDifference(a, b *storagev1.Sequence) (fields []string) {
	if a.GetKey() != b.GetKey() {
		fields = append(fields, "sequence_key")
	}
	if a.GetContinueOnFailure() != b.GetContinueOnFailure() {
		fields = append(fields, "sequence_on_failure")
	}
	return fields
}
