package executions

import (
	"context"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// maxRedefinedPerCommand limits the dead letters of a command that gives each a definition of unknown size.
const maxRedefinedPerCommand = 16

func redefines(o *storagev1.DeadLetterOrder) bool {
	return o.UseCurrentDefinition || len(o.RepeatSteps) > 0
}

// parseStepNames returns the names as a sorted set, so that their order cannot make a retry a conflict.
func parseStepNames(v *validate.Violations, field string, names []string) []string {
	if len(names) > bound.MaxSteps {
		v.Add(field, "has %d names; at most %d are allowed", len(names), bound.MaxSteps)
		return nil
	}
	for _, name := range names {
		if r := spec.ValidSteps([]*storagev1.Step{{Name: name}}); r != nil {
			v.Add(field, "is invalid: %s", r.Message)
			return nil
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// warnOfNotes reports the warnings of a requeue. The execution's id comes last, because a long one may be truncated.
func warnOfNotes(ctx context.Context, notes *storagev1.RequeueNotes) {
	for _, n := range notes.GetNotes() {
		which := "execution " + n.ExecutionId
		if n.Count > 1 {
			which = fmt.Sprintf("%d executions, of which this describes %s", n.Count, n.ExecutionId)
		}
		switch n.Kind {
		case storagev1.RequeueNoteKind_REQUEUE_NOTE_KIND_REFUSED:
			warnNotRequeued(ctx, n.Count, fmt.Sprintf("for the first, %s (execution %s)", n.Detail, n.ExecutionId))
		case storagev1.RequeueNoteKind_REQUEUE_NOTE_KIND_OUTDATED:
			call.WarnOfState(ctx, "definition_changed", "the job has changed, but the requeued execution keeps its old %s; if it fails again, "+
				"requeue it with use_current_definition (--use-current-definition); this concerns %s", n.Detail, which)
		case storagev1.RequeueNoteKind_REQUEUE_NOTE_KIND_UNUSABLE_RESULT:
			call.WarnOfState(ctx, "result_unusable", "the run keeps the result of step %[1]q, which a later step cannot use, so it will fail again; "+
				"correct that step, and requeue the run with repeat_steps (--repeat-step %[1]s); this concerns %[2]s", n.Detail, which)
		}
	}
}
