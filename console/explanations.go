package console

import (
	"strings"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// explanation is an item of the part "explanations".
type explanation struct {
	*v1.Explanation
	// SubjectAddress is the page of the queue, tenant or pause rule that it concerns, and SubjectName the text of the link.
	SubjectAddress, SubjectName string
}

// explain returns what holds back a job or one of its executions, and why the job's latest run failed or was skipped. Pages work
// without it, so an error becomes a notice.
func (r *request) explain(jobID, executionID string) (shown []explanation) {
	res, err := call(r, r.api.Activity.ExplainJob, &v1.ExplainJobRequest{Tenant: r.tenant, Id: jobID, ExecutionId: executionID})
	if notice := missingNotice("The explanation of what holds work back", err); notice != "" {
		return []explanation{{Explanation: &v1.Explanation{Message: notice}}}
	}
	for _, e := range res.GetExplanations() {
		item := explanation{Explanation: e}
		if !e.Blocking && !setbacks[e.Reason] && !item.IsSuspension() {
			continue
		}
		if kind, name, ok := strings.Cut(e.Subject, ":"); ok {
			item.SubjectAddress, item.SubjectName = r.subjectAddress(kind, name), "Open the "+kind
		}
		shown = append(shown, item)
	}
	return shown
}

// IsSuspension reports whether the handler itself chose to wait, which is no cause for a warning.
func (e explanation) IsSuspension() bool {
	return e.Reason == v1.Reason_REASON_SLEEPING || e.Reason == v1.Reason_REASON_SIGNAL || e.Reason == v1.Reason_REASON_CHILDREN
}

// setbacks are the reasons that block nothing, but are worth a notice. A step's recorded failure is left to the timeline of the journal.
var setbacks = map[v1.Reason]bool{
	v1.Reason_REASON_DEAD_LETTER: true, v1.Reason_REASON_EXPIRED: true, v1.Reason_REASON_MISSED: true, v1.Reason_REASON_OVERLAP: true,
	v1.Reason_REASON_STEP_RETRY: true, v1.Reason_REASON_CLEANING_UP: true,
}

// subjectAddress returns the page of a queue, a tenant or a pause rule.
func (r *request) subjectAddress(kind, name string) string {
	if kind == "rule" {
		return r.link("pause-rules", "id", name)
	}
	return r.link(kind, "name", name)
}
