package filters

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ErrorLeaseLost is the error of an execution whose last lease expired. It is stored in rows, so replicas of different versions must agree
// on it, and changing it needs a new level.
const ErrorLeaseLost = "lease lost"

// Failure says why an execution is a dead letter, or is being retried. Its strings share memory with the execution's row.
type Failure struct {
	// Reason is FAILED for an execution that is being retried.
	Reason                storagev1.DeadReason
	Error, Type, Location string
	// AtMS is when the execution failed last.
	AtMS int64
	// Source is the execution whose attempt failed: the one itself or, for a workflow run, its first failed step.
	Source *storagev1.Execution
}

// FailureOf returns false unless e is dead or is being retried.
func FailureOf(r rows.Reader, e *storagev1.Execution) (f Failure, ok bool) {
	if e.State != storagev1.ExecutionState_EXECUTION_STATE_DEAD {
		if at := FailedAttempt(e); at != nil {
			return attemptFailure(e, at), true
		}
		return Failure{}, false
	}
	f = Failure{Reason: spec.DeadReason(e), Error: e.Error, AtMS: e.FinishedMs, Source: e}
	if step := failedStep(r, e); step != nil {
		f.Source = step
	}
	at := FailedAttempt(f.Source)
	f.Type, f.Location = at.GetErrorType(), at.GetErrorLocation()
	return f, true
}

func attemptFailure(e *storagev1.Execution, at *storagev1.Attempt) Failure {
	f := Failure{
		Reason: storagev1.DeadReason_DEAD_REASON_FAILED, Error: at.Error, Type: at.ErrorType, Location: at.ErrorLocation, AtMS: at.EndedMs,
		Source: e,
	}
	if at.Outcome == storagev1.Outcome_OUTCOME_LOST {
		f.Error = ErrorLeaseLost
	}
	return f
}

// FailedAttempt returns the attempt because of which e is dead or is being retried, or nil. A requeue or a snooze ends a failure, but a
// released attempt does not.
func FailedAttempt(e *storagev1.Execution) *storagev1.Attempt {
	if IsFinal(e.State) && spec.DeadReason(e) != storagev1.DeadReason_DEAD_REASON_FAILED {
		return nil
	}
	for _, at := range slices.Backward(e.Attempts) {
		switch {
		case at.Outcome == storagev1.Outcome_OUTCOME_RELEASED:
		case hasFailed(at) && at.Number > e.BudgetBase:
			return at
		default:
			return nil
		}
	}
	return nil
}

func hasFailed(at *storagev1.Attempt) bool {
	switch at.Outcome {
	case storagev1.Outcome_OUTCOME_FAILED, storagev1.Outcome_OUTCOME_FAILED_FINAL, storagev1.Outcome_OUTCOME_TIMED_OUT,
		storagev1.Outcome_OUTCOME_LOST:
		return true
	}
	return false
}

func isFailing(e *storagev1.Execution) bool {
	return e.State == storagev1.ExecutionState_EXECUTION_STATE_DEAD || FailedAttempt(e) != nil
}

// failedStep returns the first execution that failed in the first failed step of e, or nil unless e is a workflow run that has failed.
func failedStep(r rows.Reader, e *storagev1.Execution) *storagev1.Execution {
	if !rows.IsRun(e) || spec.DeadReason(e) != storagev1.DeadReason_DEAD_REASON_FAILED {
		return nil
	}
	id := keys.IdentityOf(e)
	for _, p := range rows.ReadRun(r, &id).GetSteps() {
		if p.Failed == 0 {
			continue
		}
		step := rows.ExecutionAt(r, keys.EndedItem(keys.RunIdentity(id), p, firstFailedItem(p)))
		if step.GetState() == storagev1.ExecutionState_EXECUTION_STATE_DEAD {
			return step
		}
	}
	return nil
}

// firstFailedItem reads the index from a step's error, "item 12: ...", which saves a scan of its items.
func firstFailedItem(p *storagev1.StepProgress) uint32 {
	digits, _, _ := strings.Cut(strings.TrimPrefix(p.Error, "item "), ":")
	item, err := strconv.ParseUint(digits, 10, 16)
	if err != nil || !p.FansOut {
		return 0
	}
	return uint32(item)
}

// GroupID returns the id of the failure's group by location. If the worker reported only a type, the pattern takes the place of the
// location, because a type such as Go's *errors.errorString says little. Without either, the reason and the pattern decide. The id then
// still differs from PatternGroupID, whose group also has the failures that have a location.
func (f Failure) GroupID() string {
	if f.Type == "" && f.Location == "" {
		return fmt.Sprintf("%016x", xxhash.Sum64String("no location\x00"+f.PatternGroupID()))
	}
	key := []string{"location", rows.TaskNameOf(f.Source).Name, f.Type, f.Location}
	if f.Location == "" {
		key = append(key, ErrorPattern(f.Error))
	}
	return fmt.Sprintf("%016x", xxhash.Sum64String(strings.Join(key, "\x00")))
}

// PatternGroupID returns the id of the failure's group by reason and error pattern.
func (f Failure) PatternGroupID() string { return DeadGroupID(f.Reason, ErrorPattern(f.Error)) }

// FirstMS returns when the first stored attempt failed with the same type and location, or else with the same pattern.
func (f Failure) FirstMS() int64 {
	for _, at := range f.Source.Attempts {
		if !hasFailed(at) || at.ErrorType != f.Type || at.ErrorLocation != f.Location {
			continue
		}
		text := attemptFailure(f.Source, at).Error
		if f.Location != "" || text == f.Error || ErrorPattern(text) == ErrorPattern(f.Error) {
			return min(at.EndedMs, f.AtMS)
		}
	}
	return f.AtMS
}

// hasGroup accepts the ids of both ways of grouping.
func (f Failure) hasGroup(id string) bool { return id == f.GroupID() || id == f.PatternGroupID() }

func isInGroup(r rows.Reader, e *storagev1.Execution, id string) bool {
	f, ok := FailureOf(r, e)
	return ok && f.hasGroup(id)
}
