package query

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ExecutionFilter selects executions. Empty fields match all; a job needs its tenant.
type ExecutionFilter struct {
	Tenant string
	JobID  string
	Queue  string
	State  storagev1.ExecutionState
	Kind   storagev1.ExecutionKind
	// With any of these only dead letters match.
	Reason        storagev1.DeadReason
	DeadBeforeMS  int64
	ErrorContains string
	DeadGroup     string
	// With either of these only finished executions match. The first is inclusive.
	FinishedSinceMS, FinishedBeforeMS int64
	// Handler is the value of the header "handler".
	Handler string
	// SequenceKey needs the tenant. A list then has the members of each sequence in order.
	SequenceKey string
	// Suspended, unless it is nil, selects the executions with or without a suspension.
	Suspended *bool
	// Selection, unless it is nil, must match too. Use FilterOf, which also sets the fields that narrow a scan.
	Selection *storagev1.Selection
}

// FilterOf implements fsm.FilterOf.
func FilterOf(s *storagev1.Selection) ExecutionFilter {
	return ExecutionFilter{Tenant: s.Tenant, JobID: s.JobId, Queue: s.Queue, Kind: s.Kind, SequenceKey: s.SequenceKey, Selection: s}
}

func (f *ExecutionFilter) onlyDead() bool {
	return f.Reason != storagev1.DeadReason_DEAD_REASON_UNSPECIFIED || f.DeadBeforeMS != 0 || f.ErrorContains != "" || f.DeadGroup != ""
}

// selections translates the filter. An execution must match all of them.
func (f *ExecutionFilter) selections(labels []LabelFilter) []*storagev1.Selection {
	own := &storagev1.Selection{
		Tenant: f.Tenant, JobId: f.JobID, Queue: f.Queue, Kind: f.Kind, Handler: f.Handler,
		SequenceKey: f.SequenceKey, Suspended: f.Suspended,
	}
	if f.State != storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED {
		own.States = []storagev1.ExecutionState{f.State}
	}
	for _, l := range labels {
		own.Labels = append(own.Labels, &storagev1.LabelSelector{Key: l.Key, Value: l.Value, AnyValue: l.AnyValue})
	}
	var all []*storagev1.Selection
	if f.onlyDead() {
		all = append(all, &storagev1.Selection{
			States:     []storagev1.ExecutionState{storagev1.ExecutionState_EXECUTION_STATE_DEAD},
			DeadReason: f.Reason, BeforeMs: f.DeadBeforeMS, ErrorContains: f.ErrorContains, Group: f.DeadGroup,
		})
	}
	if f.FinishedSinceMS != 0 || f.FinishedBeforeMS != 0 {
		all = append(all, &storagev1.Selection{SinceMs: f.FinishedSinceMS, BeforeMs: f.FinishedBeforeMS})
	}
	if f.Selection != nil {
		all = append(all, f.Selection)
	}
	return append(all, own)
}

// matcher returns a function that reports whether an execution matches the filter, and its job has the labels.
func (f *ExecutionFilter) matcher(r rows.Reader, labels []LabelFilter) func(*storagev1.Execution) bool {
	selections := f.selections(labels)
	return func(e *storagev1.Execution) bool {
		for _, s := range selections {
			if !filters.Selects(r, s, e) {
				return false
			}
		}
		return true
	}
}

// mayHaveState reports whether an execution in one of the states can match.
func (f *ExecutionFilter) mayHaveState(states ...storagev1.ExecutionState) bool {
	selections := f.selections(nil)
	for _, state := range states {
		isPossible := true
		for _, s := range selections {
			isPossible = isPossible && filters.MayHaveState(s, state)
		}
		if isPossible {
			return true
		}
	}
	return false
}

// MatchesExecution implements fsm.MatchesExecution.
func MatchesExecution(r rows.Reader, f ExecutionFilter, labels []LabelFilter, e *storagev1.Execution) bool {
	return f.matcher(r, labels)(e)
}
