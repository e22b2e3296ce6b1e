package cell

import (
	"strings"

	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// JobName formats a job's title with the rest of its summary, and reports whether that differs from the id.
func JobName(s *carillonv1.JobSummary, jobID string) (name string, isInformative bool) {
	name = jobtitle.Of(s, jobID)
	if details := jobtitle.Details(s); len(details) > 0 {
		name += " (" + strings.Join(details, ", ") + ")"
	}
	return name, name != jobID
}

// Run is an execution or a failure.
type Run interface {
	GetJobId() string
	GetJobSummary() *carillonv1.JobSummary
	GetStep() string
	GetItemValue() string
}

// RunName is JobName followed by the step and the item's value, if there are any.
func RunName[T Run](run T) (name string, isInformative bool) {
	name, _ = JobName(run.GetJobSummary(), run.GetJobId())
	if run.GetStep() != "" {
		name += " / " + run.GetStep()
	}
	if run.GetItemValue() != "" {
		name += ": " + jobtitle.Line(run.GetItemValue())
	}
	return name, name != run.GetJobId()
}

// NameRows returns the row "name" for the details of a job or execution, unless it would repeat the job's id.
func NameRows(s *carillonv1.JobSummary, jobID string) [][]string {
	if name, isInformative := JobName(s, jobID); isInformative {
		return [][]string{{"name", name}}
	}
	return nil
}
