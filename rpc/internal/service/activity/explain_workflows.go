package activity

import (
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxNamedSteps limits how many steps in one state a message lists.
const maxNamedSteps = 5

func isRunningWorkflow(e *storagev1.Execution) bool {
	return e.State == storagev1.ExecutionState_EXECUTION_STATE_RUNNING
}

func isStep(e *storagev1.Execution) bool {
	return e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP
}

// stepName is runName for a step.
func stepName(e *storagev1.Execution) string {
	step := keys.ParseStep(e.Discriminator)
	if step.FansOut {
		return fmt.Sprintf("Item %d of step %s", step.Item, step.Name)
	}
	return "Step " + step.Name
}

// workflow gives the progress of a run. Its waiting steps are in Pending, and are explained like other executions.
func (in *explainInput) workflow(e *storagev1.Execution) finding {
	run := in.Workflows[e]
	if e.CancelRequested || run.TimedOut {
		return stoppingWorkflow(e, run)
	}
	steps, finished := run.Steps, 0
	for _, p := range steps {
		if p.State > storagev1.StepState_STEP_STATE_RUNNING {
			finished++
		}
	}
	f := note(v1.Reason_REASON_WORKFLOW, "%s has finished %d of %s.", runName(e), finished, count(uint64(len(steps)), "step"))
	if names := stepsIn(steps, storagev1.StepState_STEP_STATE_RUNNING); names != "" {
		f.Message += " In progress: " + names + "."
	}
	if names := stepsIn(steps, storagev1.StepState_STEP_STATE_FAILED); names != "" {
		f.Message += " Failed: " + names + "."
	}
	if run.DeadlineMS != 0 {
		f.Message += " It times out at " + timeText(run.DeadlineMS) + "."
	}
	return f.listSteps(keys.ExecutionID(e))
}

func stoppingWorkflow(e *storagev1.Execution, run query.RunView) finding {
	subject, id := runName(e)+" has timed out, and becomes a dead letter", keys.ExecutionID(e)
	if e.CancelRequested {
		subject = runName(e) + " is being cancelled, and ends"
	}
	if !run.CleaningUp {
		return note(v1.Reason_REASON_WORKFLOW, "%s when the workers of its steps have stopped.", subject).listSteps(id)
	}
	f := note(v1.Reason_REASON_WORKFLOW, "%s when its cleanup steps have finished.", subject)
	if names := stepsIn(run.Steps, storagev1.StepState_STEP_STATE_RUNNING); names != "" {
		f.Message += " In progress: " + names + "."
	}
	return f.fix("Cancel it without cleanup", command("executions cancel --skip-cleanup", id))
}

// stepsIn lists the steps that are in a state, with the counts of their items.
func stepsIn(steps []*storagev1.StepProgress, state storagev1.StepState) string {
	var names []string
	for _, p := range steps {
		switch {
		case p.State != state:
		case p.FansOut && p.Items > 0:
			names = append(names, fmt.Sprintf("%s (%d of %s succeeded, %d failed)", p.Name, p.Succeeded, count(uint64(p.Items), "item"), p.Failed))
		default:
			names = append(names, p.Name)
		}
	}
	if len(names) > maxNamedSteps {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNamedSteps], ", "), len(names)-maxNamedSteps)
	}
	return strings.Join(names, ", ")
}

func (f finding) listSteps(runID string) finding {
	return f.fix("List the run's steps", command("executions steps", runID))
}
