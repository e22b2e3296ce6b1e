package rows

import (
	"cmp"
	"math"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// AwaitsOthers reports whether a held execution in this state waits for another job or its steps, and not for the end of a pause.
func AwaitsOthers(state storagev1.ExecutionState) bool {
	return state == storagev1.ExecutionState_EXECUTION_STATE_BLOCKED || state == storagev1.ExecutionState_EXECUTION_STATE_RUNNING
}

// IsLateByDesign reports whether e is a backfill or a step, or has waited in a sequence. Such a delay is not lateness.
func IsLateByDesign(e *storagev1.Execution) bool {
	return e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL || IsStep(e) || e.WasBlocked
}

// UnblockedMS returns when e became ready, if it is a step or has waited in a sequence, and otherwise 0. The nominal time of such an
// execution does not say how long it has waited for a worker.
func UnblockedMS(e *storagev1.Execution) int64 {
	if IsStep(e) || e.WasBlocked {
		return e.ReadyMs
	}
	return 0
}

// NeverExpires is the expiry time of a dead letter that keeps its position in a sequence. It is later than any other.
const NeverExpires = bound.MaxInstantMS + bound.MaxDurationMS + 1

// KeptUntilPurged is the expiry time of any other dead letter whose queue has no retention for it.
const KeptUntilPurged = NeverExpires - 1

// HoldsPosition reports whether e is a dead letter that the later jobs of its sequence wait for. It does not expire.
func HoldsPosition(e *storagev1.Execution) bool { return e.GetExpiresMs() == NeverExpires }

// Position returns e's position in its sequence. Positions are incarnation numbers, which keep growing after splits and restores.
func Position(e *storagev1.Execution) uint64 { return cmp.Or(e.SequencePosition, e.Incarnation) }

// ReadHead returns the first member of e's sequence, or nil if that is empty.
func ReadHead(r Reader, e *storagev1.Execution) *storagev1.SequenceMember {
	return Get[storagev1.SequenceMember](r, keys.SequenceOf(e.Tenant, e.JobId, e.Template).Key())
}

// ScanFollowers calls fn for the followers at and after a position, in order, until it returns false.
func ScanFollowers(r Reader, from keys.SequenceRef, fn func(*storagev1.SequenceMember) bool) {
	r.Scan(from.Key(), from.At(math.MaxUint64).Key(), func(key, value []byte) bool {
		m := &storagev1.SequenceMember{}
		MustDecode(key, value, m.UnmarshalVT)
		return fn(m)
	})
}

// IsSupersedable reports whether a debounced successor cancels e instead of waiting for its retries. Work that has steps runs to its
// end, because it would otherwise be left half done.
func IsSupersedable(e *storagev1.Execution) bool { return !IsRun(e) && !e.HasJournal }

// IsRun reports whether e is a workflow run.
func IsRun(e *storagev1.Execution) bool { return len(e.GetTemplate().GetSteps()) > 0 }

// IsUnclaimedRun reports whether e is a run that has begun but counts as unstarted, because none of its steps has been leased or has
// ended. run is its progress. Both may be nil.
func IsUnclaimedRun(e *storagev1.Execution, run *storagev1.Run, level uint32) bool {
	return level >= bound.UnstartedLevel && e.GetState() == storagev1.ExecutionState_EXECUTION_STATE_RUNNING &&
		run != nil && !run.Stopped && !run.Delivered && len(run.Steps) == len(e.Template.Steps) &&
		!slices.ContainsFunc(run.Steps, func(p *storagev1.StepProgress) bool { return p.Succeeded+p.Failed > 0 })
}

// IsStep reports whether e is the execution of a workflow step.
func IsStep(e *storagev1.Execution) bool {
	return e.GetKind() == storagev1.ExecutionKind_EXECUTION_KIND_STEP
}

// ReadRun returns the progress of the run that id names or is a step of, or nil.
func ReadRun(r Reader, id *keys.Identity) *storagev1.Run {
	return Get[storagev1.Run](r, keys.Run(keys.RunIdentity(*id)))
}

// OwnerOf returns the identity of a run's execution. id is that of one of its steps, or its keys.RunIdentity.
func OwnerOf(run *storagev1.Run, id keys.Identity) keys.Identity {
	id.Kind, id.Discriminator = run.Kind, run.Discriminator
	return id
}

// ProgressOf returns the step and the item that an execution belongs to. p is nil if run is, or if the execution is of an earlier
// generation.
func ProgressOf(run *storagev1.Run, id *keys.Identity) (p *storagev1.StepProgress, item uint32) {
	ref := keys.ParseStep(id.Discriminator)
	for _, p := range run.GetSteps() {
		if p.Name == ref.Name && p.Generation == ref.Generation {
			return p, ref.Item
		}
	}
	return nil, 0
}

// StartedItems returns how many of a step's items have an execution.
func StartedItems(p *storagev1.StepProgress) uint32 {
	return uint32(len(p.Live)) + p.Succeeded + p.Failed
}

// IsStepFinished reports whether a step has succeeded, failed or been skipped.
func IsStepFinished(p *storagev1.StepProgress) bool {
	return p.State > storagev1.StepState_STEP_STATE_RUNNING
}

// HaveAllSucceeded reports whether a step has items, and all of them have succeeded. In a stopped run, its state may not say so.
func HaveAllSucceeded(p *storagev1.StepProgress) bool { return p.Items > 0 && p.Succeeded == p.Items }

// HasLiveItems reports whether any execution of a run's steps has not ended.
func HasLiveItems(run *storagev1.Run) bool {
	return slices.ContainsFunc(run.Steps, func(p *storagev1.StepProgress) bool { return len(p.Live) > 0 })
}

// ScanEndedItems calls fn for the rows of a step's ended items in [from, to) until it returns false. It returns the index of
// the item that fn refused, or to.
func ScanEndedItems(r Reader, run keys.Identity, p *storagev1.StepProgress, from, to uint32, fn func(key, value []byte) bool) uint32 {
	next := to
	if from < to {
		r.Scan(keys.EndedItem(run, p, from), keys.PrefixEnd(keys.EndedItem(run, p, to-1)), func(key, value []byte) bool {
			isTaken := fn(key, value)
			if !isTaken {
				next = keys.ParseStep(keys.MustIdentity(key).Discriminator).Item
			}
			return isTaken
		})
	}
	return next
}

// StepQueues returns the queues that are named by the steps of the workflow in a held row, or of the one that a timer starts.
func StepQueues(r Reader, key, value []byte) (queues []string) {
	var template []byte
	if t, _ := keys.ParseTimer(key); t.Kind == keys.TimerRecurring {
		template, _ = FieldBytes(jobRowOfTimer(r, &t, value), jobTemplate)
	} else if t.Kind == keys.TimerOneShot || key[0] == keys.KindHeld {
		template, _ = FieldBytes(value, executionTemplate)
	}
	if first, _ := FieldBytes(template, templateSteps); first == nil {
		return nil
	}
	t := &storagev1.Template{}
	MustDecode(key, template, t.UnmarshalVT)
	for _, step := range t.Steps {
		if !slices.Contains(queues, step.Queue) {
			queues = append(queues, step.Queue)
		}
	}
	return queues
}

// IsValidProgress reports whether a step's state and counters agree.
func IsValidProgress(p *storagev1.StepProgress) bool {
	started := StartedItems(p)
	if started > p.Items || p.Items > bound.MaxRunItems || p.Items > 1 && !p.FansOut || p.RetryFrom > p.RetryTo || !slices.IsSorted(p.Live) {
		return false
	}
	switch p.State {
	case storagev1.StepState_STEP_STATE_PENDING, storagev1.StepState_STEP_STATE_SKIPPED:
		return p.Items == 0
	case storagev1.StepState_STEP_STATE_SUCCEEDED:
		return p.Succeeded == p.Items
	case storagev1.StepState_STEP_STATE_FAILED:
		return len(p.Live) == 0
	default:
		return p.State == storagev1.StepState_STEP_STATE_RUNNING
	}
}
