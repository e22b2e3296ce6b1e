package console

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// callForNames is callRedacted for a response whose summaries are shown. Only a task or command in them counts as a payload read.
func callForNames[Req, Res any](r *request, method func(context.Context, *Req) (*Res, error), req *Req) (*Res, error) {
	return callWith(r, "audited-except-summary", method, req)
}

// jobName is a job as the parts in parts-names.html show it.
type jobName struct {
	// Key is unique within the page. It lets a live refresh keep a name that was redacted this time.
	Key, Title, Details string
	// ID is empty if it is the title.
	ID         string
	IsRedacted bool
}

func newJobName(key, jobID string, s *v1.JobSummary) jobName {
	name := jobName{Key: key, Title: jobtitle.Of(s, jobID), Details: strings.Join(jobtitle.Details(s), " · "), IsRedacted: s.GetRedacted()}
	if name.Title != jobID {
		name.ID = jobID
	}
	return name
}

// runName names an execution or an attempt in a list that shows its task and its job apart.
type runName struct {
	jobName
	Task, Queue, JobID string
	// IsID means that the job has no better title than its generated id.
	IsID bool
}

// namedRun is a *v1.Execution or a *v1.Failure.
type namedRun interface {
	GetJobId() string
	GetJobSummary() *v1.JobSummary
	GetTaskName() string
	GetQueue() string
}

func newRunName(key string, run namedRun) runName {
	summary := run.GetJobSummary()
	name := runName{jobName: newJobName(key, run.GetJobId(), summary), Task: run.GetTaskName(), Queue: run.GetQueue(), JobID: run.GetJobId()}
	if name.Title == jobtitle.Line(name.Task) {
		name.Title = jobtitle.Line(cmp.Or(summary.GetName(), summary.GetKey(), summary.GetOrigin(), summary.GetSteps(), name.JobID))
	}
	name.IsID = name.Title == name.JobID && summary.GetName() == ""
	return name
}

// labelChips returns either the internal labels or the others, as key=value.
func labelChips(labels map[string]string, internal bool) (chips []string) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if jobtitle.IsInternalLabel(key) == internal {
			chips = append(chips, key+"="+labels[key])
		}
	}
	return chips
}
