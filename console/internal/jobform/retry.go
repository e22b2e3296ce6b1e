package jobform

import (
	"strings"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A queue's retry policy is edited with the job form's retry fields.

// OpenRetry returns the form for editing a retry policy, which may be nil.
func OpenRetry(policy *carillonv1.RetryPolicy) *Form {
	return Open(&carillonv1.Job{Retry: policy}, "UTC")
}

func (f *Field) isRetry() bool { return strings.HasPrefix(f.path, "retry.") }

// RetryInputs returns the fields of the retry policy.
func (f *Form) RetryInputs() (inputs []Input) {
	for i := range fields {
		if fields[i].isRetry() {
			inputs = append(inputs, f.Input(fields[i].Name))
		}
	}
	return inputs
}

// Retry returns the retry policy that the form describes, or nil if all its fields are empty. ok is false if they have errors.
func (f *Form) Retry() (policy *carillonv1.RetryPolicy, ok bool) {
	var holder carillonv1.JobSpec
	for i := range fields {
		if fields[i].isRetry() {
			f.parseInto(holder.ProtoReflect(), &fields[i])
		}
	}
	return holder.Retry, len(f.errors) == 0
}
