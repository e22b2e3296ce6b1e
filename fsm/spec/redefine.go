package spec

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// SamePayload reports whether two stored templates of one job have the same payload. Those in different blob rows count as different.
func SamePayload(a, b *storagev1.Template) bool {
	return bytes.Equal(a.GetPayload(), b.GetPayload()) && a.GetBlobVersion() == b.GetBlobVersion() && a.GetPayloadRef() == b.GetPayloadRef()
}

// StoredDifference lists the fields in which two stored templates of one job differ.
func StoredDifference(a, b *storagev1.Template) (fields []string) {
	for _, f := range templateFields {
		if f.same == nil && !SamePayload(a, b) || f.same != nil && !f.same(a, b) {
			fields = append(fields, f.Name)
		}
	}
	return fields
}

// OutdatedFields lists the settings that e lacks of current, which is the template of version jobVersion of its job, or nil. It omits
// those that do not affect a retry, and those that a requeue has replaced on purpose.
func OutdatedFields(e *storagev1.Execution, current *storagev1.Template, jobVersion uint64) []string {
	if current == nil || e.JobVersion == jobVersion {
		return nil
	}
	var replaced []string
	for _, r := range e.Requeues {
		if r.JobVersion != 0 {
			replaced = nil
		} else if r.ToQueue != "" {
			replaced = append(replaced, "queue")
		}
		if r.NewPayload {
			replaced = append(replaced, "payload", "payload_ref")
		}
		if r.NewContentType {
			replaced = append(replaced, "content_type")
		}
	}
	return slices.DeleteFunc(StoredDifference(e.Template, current), func(field string) bool {
		return field == "retention" || field == "start_deadline" || slices.Contains(replaced, field)
	})
}

// Adopt gives e, which has failed, a template of its job.
func Adopt(e *storagev1.Execution, t *storagev1.Template, jobVersion uint64) {
	if !SamePayload(e.Template, t) {
		e.Progress = nil // the progress refers to the old payload
	}
	e.Template, e.UpdatedTemplate, e.JobVersion = t, nil, jobVersion
}

// DeadUpdateRefusal refuses the updates that a one-shot job cannot take while its execution e is a dead letter.
func DeadUpdateRefusal(e *storagev1.Execution, fields []string, t *storagev1.Template) *result.Refusal {
	switch {
	case slices.Contains(fields, "schedule"):
		return &result.Refusal{Code: result.FailedPrecondition, Field: "schedule",
			Message: "the one-shot job has already fired and is a dead letter, so its time cannot be changed; requeue it to run it now"}
	case slices.Contains(fields, "steps") && rows.IsRun(e) != (len(t.GetSteps()) > 0):
		return &result.Refusal{Code: result.FailedPrecondition, Field: "steps",
			Message: "the one-shot job is a dead letter, which cannot change between a workflow and a plain job; create a new job"}
	}
	return nil
}
