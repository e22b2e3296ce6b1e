package workflows

import (
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/jobheader"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// describeOutcome adds the headers that say why the run has stopped, and which ancestor has failed, to the template of an item.
func (s step) describeOutcome(t *storagev1.Template) {
	switch {
	case s.Tx.Meta.Level < bound.CleanupLevel:
		return
	case s.execution.CancelRequested:
		spec.SetHeader(t, jobheader.RunStopped, "cancelled")
	case s.run.TimedOut:
		spec.SetHeader(t, jobheader.RunStopped, "timed-out")
	}
	ancestors := s.graph.Ancestors[s.graph.Index[s.definition.Name]]
	for _, i := range s.graph.Order { // a cause comes before its consequences
		if p := s.run.Steps[i]; ancestors.Has(i) && p.State == storagev1.StepState_STEP_STATE_FAILED {
			spec.SetHeader(t, jobheader.FailedStep, p.Name)
			spec.SetHeader(t, jobheader.Error, oneLine(p.Error))
			return
		}
	}
}

// oneLine replaces each series of spaces and control characters with one space. Workers pass headers on in environment variables and
// over HTTP, and copy them to new jobs.
func oneLine(text string) string {
	return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r <= ' ' || r >= 0x7f && r < 0xa0 }), " ")
}
