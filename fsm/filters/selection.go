// Package filters decides which jobs and executions a storagev1.Selection selects. That is the server's only filter: package
// rpc/internal/validate translates the filters of requests into it, and this package translates those of stored tasks. Lists, access checks
// and tasks share the result, so that they agree. It has no state.
//
// The package is not stable: any release may change it.
package filters

import (
	"cmp"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/jobheader"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Selects reports whether an execution matches a selection. Every list and every task decides with it, so that a list shows what a task
// would affect. Replicas must agree on the result, so changing it takes a new level.
func Selects(r rows.Reader, s *storagev1.Selection, e *storagev1.Execution) bool {
	return matchesTime(s, e) && strings.Contains(e.Error, s.ErrorContains) && matchesExecution(r, s, e) &&
		(s.Group == "" || isInGroup(r, e, s.Group))
}

// SelectsAttempt is Selects for one failed attempt of e, which provides the time, the error and the group.
func SelectsAttempt(r rows.Reader, s *storagev1.Selection, e *storagev1.Execution, at *storagev1.Attempt) bool {
	f := attemptFailure(e, at)
	return isInPeriod(s, f.AtMS) && strings.Contains(f.Error, s.ErrorContains) && matchesExecution(r, s, e) &&
		(s.Group == "" || f.hasGroup(s.Group))
}

// SelectsJob reports whether a job in a queue matches a selection's tenant, queue, job id, id prefix and labels.
func SelectsJob(s *storagev1.Selection, job keys.JobRef, queue string, labels []*storagev1.KeyValue) bool {
	return matchesNames(s, job.Tenant, job.JobID, queue) && MatchesAll(s.Labels, labels)
}

func matchesNames(s *storagev1.Selection, tenant, jobID, queue string) bool {
	return (s.Tenant == "" || s.Tenant == tenant) && (s.Queue == "" || s.Queue == queue) &&
		(s.JobId == "" || s.JobId == jobID) && strings.HasPrefix(jobID, s.IdPrefix)
}

// MatchesAll reports whether every selector matches one of the labels.
func MatchesAll(selectors []*storagev1.LabelSelector, labels []*storagev1.KeyValue) bool {
	for _, want := range selectors {
		if !hasLabel(labels, want.Key, want.Value, want.AnyValue) {
			return false
		}
	}
	return true
}

func hasLabel(labels []*storagev1.KeyValue, key, value string, anyValue bool) bool {
	return slices.ContainsFunc(labels, func(l *storagev1.KeyValue) bool { return l.Key == key && (anyValue || l.Value == value) })
}

// matchesExecution compares the fields that do not depend on an attempt. Those that read other rows come last.
func matchesExecution(r rows.Reader, s *storagev1.Selection, e *storagev1.Execution) bool {
	return matchesNames(s, e.Tenant, e.JobId, e.Template.GetQueue()) &&
		(len(s.States) == 0 || slices.Contains(s.States, stateOf(e))) &&
		(s.Kind == storagev1.ExecutionKind_EXECUTION_KIND_UNSPECIFIED || s.Kind == e.Kind) &&
		(s.Suspended == nil || *s.Suspended == (e.Suspension != nil)) &&
		(!s.Failing || isFailing(e)) &&
		(s.DeadReason == storagev1.DeadReason_DEAD_REASON_UNSPECIFIED || s.DeadReason == spec.DeadReason(e)) &&
		(s.SequenceKey == "" || s.SequenceKey == e.Template.GetSequence().GetKey()) &&
		(s.Handler == "" || hasLabel(e.Template.GetHeaders(), jobheader.Handler, s.Handler, false)) &&
		(s.Task == "" || hasTask(r, s, e)) &&
		(len(s.Labels) == 0 || jobHasLabels(r, e, s.Labels))
}

// stateOf returns WAITING for the execution of a one-shot job that was paused before it fired, which has no state of its own.
func stateOf(e *storagev1.Execution) storagev1.ExecutionState {
	return cmp.Or(e.State, storagev1.ExecutionState_EXECUTION_STATE_WAITING)
}

// IsFinal reports whether an execution in this state has finished.
func IsFinal(state storagev1.ExecutionState) bool {
	return state >= storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED
}

// MayHaveState reports whether an execution in one of the states can match a selection. Scans use it to skip key spaces.
func MayHaveState(s *storagev1.Selection, states ...storagev1.ExecutionState) bool {
	return slices.ContainsFunc(states, func(state storagev1.ExecutionState) bool { return mayHaveState(s, state) })
}

func mayHaveState(s *storagev1.Selection, state storagev1.ExecutionState) bool {
	isDead := state == storagev1.ExecutionState_EXECUTION_STATE_DEAD
	mayFail := isDead || state == storagev1.ExecutionState_EXECUTION_STATE_RETRYING ||
		state == storagev1.ExecutionState_EXECUTION_STATE_READY || state == storagev1.ExecutionState_EXECUTION_STATE_LEASED
	return (len(s.States) == 0 || slices.Contains(s.States, state)) &&
		(mayFail || !s.Failing && s.Group == "") &&
		(isDead || s.DeadReason == storagev1.DeadReason_DEAD_REASON_UNSPECIFIED) &&
		(!s.GetSuspended() || state == storagev1.ExecutionState_EXECUTION_STATE_RETRYING) &&
		(IsFinal(state) || !hasPeriod(s) || asksForUnfinished(s))
}

// DependsOnState reports whether the result of Selects is meaningless for an execution that is between two states. s may be nil.
func DependsOnState(s *storagev1.Selection) bool {
	return s != nil && (len(s.States) > 0 || s.Suspended != nil)
}

func hasPeriod(s *storagev1.Selection) bool { return s.SinceMs != 0 || s.BeforeMs != 0 }

// asksForUnfinished reports whether the period of a selection also applies to unfinished executions, instead of excluding them.
func asksForUnfinished(s *storagev1.Selection) bool {
	return len(s.States) > 0 || s.GetSuspended() || s.Failing || s.Group != ""
}

func matchesTime(s *storagev1.Selection, e *storagev1.Execution) bool {
	switch {
	case !hasPeriod(s):
		return true
	case IsFinal(e.State):
		return isInPeriod(s, e.FinishedMs)
	case !asksForUnfinished(s):
		return false
	case len(e.Attempts) > 0:
		return isInPeriod(s, e.Attempts[len(e.Attempts)-1].EndedMs)
	}
	return isInPeriod(s, e.NominalMs)
}

func isInPeriod(s *storagev1.Selection, atMS int64) bool {
	return atMS >= s.SinceMs && (s.BeforeMs == 0 || atMS < s.BeforeMs)
}

// jobHasLabels reports whether the job of an execution still exists and has all the labels.
func jobHasLabels(r rows.Reader, e *storagev1.Execution, labels []*storagev1.LabelSelector) bool {
	j := rows.ReadJob(r, e.Tenant, e.JobId)
	return j != nil && j.Incarnation == e.Incarnation && MatchesAll(labels, j.Labels)
}

// hasTask reports whether e belongs to a task. A workflow run that is a dead letter also belongs to the task of its failed step, because
// that step can only be requeued through it.
func hasTask(r rows.Reader, s *storagev1.Selection, e *storagev1.Execution) bool {
	isNamed := func(e *storagev1.Execution) bool {
		task := rows.TaskNameOf(e)
		return task.Name == s.Task && !(s.PublicTask && task.Kind.IsProtected())
	}
	if isNamed(e) {
		return true
	}
	step := failedStep(r, e)
	return step != nil && isNamed(step)
}
