package query

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// withBlocker names in a blocked execution the job that it waits for, and returns it. e may be nil.
func withBlocker(r rows.Reader, e *storagev1.Execution) *storagev1.Execution {
	if e.GetState() == storagev1.ExecutionState_EXECUTION_STATE_BLOCKED {
		e.BlockedBy = blockerOf(r, e)
	}
	return e
}

// blockerOf returns the job that the blocked execution e waits for, or "" if e is an extra run or only has yet to be woken.
func blockerOf(r rows.Reader, e *storagev1.Execution) string {
	if e.Template.GetSequence() == nil {
		return search.AwaitedPredecessor(r, e.Tenant, e.JobId, rows.ReadJob(r, e.Tenant, e.JobId))
	}
	if head := rows.ReadHead(r, e); head.GetPosition() != rows.Position(e) {
		return head.GetJobId()
	}
	return ""
}

// RunView is a workflow run with the progress of its steps.
type RunView struct {
	// Execution is the run's own. Its template has the definition.
	Execution *storagev1.Execution
	// Steps is in the order of the definition.
	Steps []*storagev1.StepProgress
	// DeadlineMS is when the run times out or, if it already has, when its cleanup does. It is 0 without a time limit.
	DeadlineMS int64
	// CleaningUp is set while a run that was cancelled or timed out has cleanup steps to run.
	TimedOut, CleaningUp bool
}

// ItemID returns the id of the execution of a step's item.
func (v *RunView) ItemID(p *storagev1.StepProgress, item uint32) string {
	return keys.ItemIdentity(v.identity(), p, item).String()
}

func (v *RunView) identity() keys.Identity { return keys.RunIdentity(keys.IdentityOf(v.Execution)) }

// RunID returns the id of the run that a step's execution belongs to.
func RunID(step *storagev1.Execution) string {
	id := keys.IdentityOf(step)
	id.Kind, id.Discriminator = step.RunKind, step.RunDiscriminator
	return id.String()
}

// ReadRun returns the workflow run that e is, or is a step of. It returns nil if there is none, or if its rows have expired.
func ReadRun(r rows.Reader, e *storagev1.Execution) *RunView {
	if rows.IsStep(e) {
		e, _, _ = Find(r, RunID(e))
	}
	if !rows.IsRun(e) {
		return nil
	}
	id, v := keys.IdentityOf(e), &RunView{Execution: e}
	if e.FirstStartedMs == 0 {
		v.Steps = spec.PendingSteps(e.Template)
	} else if run := rows.ReadRun(r, &id); len(run.GetSteps()) == len(e.Template.Steps) {
		v.Steps, v.DeadlineMS, v.TimedOut, v.CleaningUp = run.Steps, run.DeadlineMs, run.TimedOut, run.CleaningUp
	} else {
		return nil
	}
	for i, p := range v.Steps {
		hasStopped := v.CleaningUp && len(p.Live) == 0 && !spec.IsCleanup(e.Template.Steps[i])
		switch {
		case rows.IsStepFinished(p), e.State < storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED && !hasStopped:
		case rows.HaveAllSucceeded(p): // a stopped run does not update its steps
			p.State = storagev1.StepState_STEP_STATE_SUCCEEDED
		case e.State != storagev1.ExecutionState_EXECUTION_STATE_DEAD:
			p.State = storagev1.StepState_STEP_STATE_CANCELLED
		case p.Failed > 0:
			p.State = storagev1.StepState_STEP_STATE_FAILED
		case v.TimedOut:
			p.State = storagev1.StepState_STEP_STATE_CANCELLED
		}
	}
	return v
}

// ItemFilter selects executions of a run's steps.
type ItemFilter struct {
	// Step is a name, or empty for all steps.
	Step       string
	FailedOnly bool
}

// maxItemScanBytes limits what a page reads in search of failed items.
const maxItemScanBytes = 64 << 20

// ListItems returns up to limit executions of a run's steps, ordered by step and item. next is nil after the last page.
//
// A cursor holds the indexes of a step and an item.
func ListItems(r rows.Reader, v *RunView, filter ItemFilter, cursor []byte, limit int) (found []*storagev1.Execution, next []byte) {
	page := itemPage{Finder: search.NewFinder(r, 0), run: v.identity(), limit: limit}
	page.IndexesLeases = true
	add := page.addAll
	if filter.FailedOnly {
		add = page.addFailed
	}
	position, _ := rows.DecodeU64(cursor)
	for i, from := position>>32, uint32(position); i < uint64(len(v.Steps)); i, from = i+1, 0 {
		if p := v.Steps[i]; filter.Step == "" || filter.Step == p.Name {
			if item := add(p, from); item < rows.StartedItems(p) {
				return page.found, rows.EncodeU64(i<<32 | uint64(item))
			}
		}
	}
	return page.found, nil
}

// itemPage collects executions of steps. Its add methods return the index of the first item that they have not examined.
type itemPage struct {
	*search.Finder
	run                  keys.Identity
	found                []*storagev1.Execution
	limit, size, scanned int
}

func (pg *itemPage) isFull() bool {
	return len(pg.found) >= pg.limit || pg.size >= bound.MaxPageBytes || pg.scanned >= maxItemScanBytes
}

func (pg *itemPage) addAll(p *storagev1.StepProgress, item uint32) uint32 {
	for ; item < rows.StartedItems(p) && !pg.isFull(); item++ {
		id, lookup := keys.ItemIdentity(pg.run, p, item), pg.Ended
		if _, isLive := slices.BinarySearch(p.Live, item); isLive {
			lookup = pg.Find
		}
		if e, _ := lookup(&id); e != nil {
			pg.found, pg.size = append(pg.found, e), pg.size+e.SizeVT()
		}
	}
	return item
}

func (pg *itemPage) addFailed(p *storagev1.StepProgress, from uint32) uint32 {
	if p.Failed == 0 {
		return rows.StartedItems(p)
	}
	return rows.ScanEndedItems(pg.Rows, pg.run, p, from, rows.StartedItems(p), func(key, value []byte) bool {
		if pg.isFull() {
			return false
		}
		if pg.scanned += len(value); rows.StateIn(value) != storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
			id := keys.MustIdentity(key)
			pg.found, pg.size = append(pg.found, rows.DecodeNamed(key, bytes.Clone(value), &id)), pg.size+len(value)
		}
		return true
	})
}
