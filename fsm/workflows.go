package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/query"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/spec"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The limits of workflows. See package [bound].
const (
	MaxSteps         = bound.MaxSteps
	MaxWorkflowBytes = bound.MaxWorkflowBytes
	MaxRunItems      = bound.MaxRunItems
	MaxParallelism   = bound.MaxParallelism
)

// The arguments and results of the functions that read workflow runs.
type (
	RunView    = query.RunView
	ItemFilter = query.ItemFilter
	StepRef    = keys.StepRef
)

// ValidSteps refuses a workflow that has a cycle, names an unknown step or exceeds a limit, as Apply would. The refusal's field is a
// path such as "steps[2].after", and its message names the step.
func ValidSteps(steps []*storagev1.Step) *Refusal { return spec.ValidSteps(steps) }

// OptionAbove returns a job option of a higher level that t uses or that is among the names, or nil. t may be nil.
func OptionAbove(level uint32, t *storagev1.Template, names []string) *joboption.Option {
	return spec.OptionAbove(level, t, names)
}

// ParseStep reads the discriminator of an execution or an event of the kind STEP.
func ParseStep(discriminator string) StepRef { return keys.ParseStep(discriminator) }

// RunID returns the id of the run that a step's execution belongs to.
func RunID(step *storagev1.Execution) string { return query.RunID(step) }

// IsUnstarted reports whether e, which may be nil, is due but can still be changed or replaced: it has never been leased or, if it
// is a workflow run, none of its steps has.
func IsUnstarted(r Reader, e *storagev1.Execution) bool { return query.IsUnstarted(r, e) }

// IsLateByDesign reports whether e is a backfill or a step, or has waited in a sequence. Such a delay is not lateness.
func IsLateByDesign(e *storagev1.Execution) bool { return rows.IsLateByDesign(e) }

// HoldsPosition reports whether e is a dead letter that the later jobs of its sequence wait for. It does not expire.
func HoldsPosition(e *storagev1.Execution) bool { return rows.HoldsPosition(e) }

// RowUnblockedMS returns the ReadyRef.UnblockedMS of a ready row.
func RowUnblockedMS(value []byte) int64 { return rows.UnblockedIn(value) }

// FindHead returns the first job of e's sequence. Only Deleted is set if that job is gone, or its id has been reused.
func FindHead(r Reader, e *storagev1.Execution) OneShot { return query.FindHead(r, e) }

// WaitingSteps returns the earliest ready, retrying and paused step that a workflow run has in each queue. complete is false if
// the search ended early, after 64 MiB.
func WaitingSteps(r Reader, run *storagev1.Execution) (steps []*storagev1.Execution, complete bool) {
	return query.WaitingSteps(r, run)
}

// ReadRun returns the workflow run that e is, or is a step of. It returns nil if there is none, or if its rows have expired.
func ReadRun(r Reader, e *storagev1.Execution) *RunView { return query.ReadRun(r, e) }

// ReadRunOfLease is ReadRun for a worker. It refuses unless id is a step that is leased under this fencing number and has this ancestor.
func ReadRunOfLease(r Reader, id Identity, fencing uint64, ancestor string) (*RunView, *Refusal) {
	return query.ReadRunOfLease(r, id, fencing, ancestor)
}

// ListItems returns up to limit executions of a run's steps, ordered by step and item. next is nil after the last page.
func ListItems(r Reader, run *RunView, filter ItemFilter, cursor []byte, limit int) (found []*storagev1.Execution, next []byte) {
	return query.ListItems(r, run, filter, cursor, limit)
}
