package jobs

import (
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// parseSequence checks a create's sequence and what it is combined with. It returns nil if there is none.
func parseSequence(v *validate.Violations, spec *carillonv1.JobSpec) *storagev1.Sequence {
	const field = "job.sequence_key"
	if checkSequenceOnFailure(v, spec); spec.SequenceKey == "" {
		return nil
	}
	v.Text(field, spec.SequenceKey, limits.MaxKeyBytes)
	checkTaggedID(v, spec.Id, spec.SequenceKey)
	if timetable.IsRecurring(spec.Schedule) {
		v.Add(field, "is for one-shot jobs only; to run the occurrences of a recurring job one at a time, set overlap instead")
	}
	if spec.UniqueKey != "" || spec.DebounceKey != "" {
		v.Add(field, "cannot be combined with unique_key or debounce_key; set only one of them")
	}
	if spec.TagId {
		v.Add(field, keyDeterminesTag)
	}
	return &storagev1.Sequence{
		Key: spec.SequenceKey, ContinueOnFailure: spec.SequenceOnFailure == carillonv1.SequenceOnFailure_SEQUENCE_ON_FAILURE_CONTINUE,
	}
}

func checkSequenceOnFailure(v *validate.Violations, spec *carillonv1.JobSpec) {
	if spec.GetSequenceOnFailure() != carillonv1.SequenceOnFailure_SEQUENCE_ON_FAILURE_UNSPECIFIED && spec.SequenceKey == "" {
		v.Add("job.sequence_on_failure", "is only for creating a job with a sequence_key (--sequence-key)")
	}
}
