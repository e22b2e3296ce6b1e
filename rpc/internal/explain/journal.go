package explain

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shellword"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxNamedSignals limits how many signals a message lists.
const maxNamedSignals = 5

// suspended explains an execution whose handler sleeps or waits. That is its normal course, so it is not reported as blocked.
func (in *Input) suspended(e *storagev1.Execution) finding {
	s, id := e.Suspension, fsm.ExecutionID(e)
	f := note(v1.Reason_REASON_SLEEPING, "%s %s.", runName(e), describeSuspension(s)).until(s.DeadlineMs)
	switch {
	case len(s.Signals) > 0:
		words := "carillon executions signal "
		if e.OneShot && !isStep(e) {
			words, id = "carillon jobs signal --tenant "+shellword.Quote(in.Ref.Tenant)+" ", e.JobId
		}
		if strings.HasPrefix(id, "-") || strings.HasPrefix(s.Signals[0], "-") {
			words += "-- "
		}
		f.Reason = v1.Reason_REASON_SIGNAL
		return f.fix("Send the signal, with --payload-json if the handler needs a value", words+shellword.Quote(id)+" "+shellword.Quote(s.Signals[0]))
	case s.Children > 0:
		f.Reason = v1.Reason_REASON_CHILDREN
		return f.fix("List its children", command("executions journal", id))
	}
	return f.fix("List its durable steps", command("executions journal", id))
}

// describeSuspension returns the predicate of a sentence about an execution.
func describeSuspension(s *storagev1.Suspension) string {
	var sources []string
	for _, name := range s.Signals[:min(len(s.Signals), maxNamedSignals)] {
		sources = append(sources, "the signal "+strconv.Quote(name))
	}
	if len(s.Signals) > maxNamedSignals {
		sources = append(sources, "further signals")
	}
	switch {
	case s.Children == 1:
		sources = append(sources, "a child job")
	case s.Children > 1 && s.All:
		sources = append(sources, fmt.Sprintf("all of %d child jobs", s.Children))
	case s.Children > 1:
		sources = append(sources, fmt.Sprintf("the first of %d child jobs", s.Children))
	case len(sources) == 0 && s.DeadlineMs != 0:
		return fmt.Sprintf("is sleeping at %q until %s", s.Name, timeText(s.DeadlineMs))
	case len(sources) == 0: // a requeue has forgotten the children of its wait
		sources = append(sources, "a child job that is no longer in its journal")
	}
	text := "is waiting for " + strings.Join(sources, " or ")
	if s.DeadlineMs != 0 {
		text += ", at most until " + timeText(s.DeadlineMs)
	}
	return text
}

// nameParent adds the parent of a child job to its first explanation.
func (in *Input) nameParent(first *v1.Explanation) {
	if p := in.Job.GetParent(); p != nil {
		first.Message += fmt.Sprintf(" The job is the child %q of execution %s.", p.Name, p.ExecutionId)
	}
}
