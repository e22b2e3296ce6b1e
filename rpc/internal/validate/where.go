package validate

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

const (
	groupIDLength   = 16
	groupIDAlphabet = "0123456789abcdef"
)

// Selection validates the filter of a request, in whichever form it has, and translates it. It returns nil if the request has none.
func (v *Violations) Selection(req proto.Message, nowMS int64) *storagev1.Selection {
	if r, ok := req.(DeadLetterSelection); ok {
		v.oneDeadLetterSelection(r)
	}
	f := FilterOf(req)
	if f.ExecutionFilter == nil {
		return nil
	}
	s := v.selection(f, nowMS)
	switch req.(type) {
	case *carillonv1.ListExecutionsRequest, *carillonv1.ListFailuresRequest, *carillonv1.GroupDeadLettersRequest:
		if WhereOf(req) != nil {
			v.onlyWhere(req.ProtoReflect(), s.Tenant)
		} else if list, ok := req.(*carillonv1.ListExecutionsRequest); ok {
			v.narrowList(s, list, nowMS)
		}
	}
	return s
}

// selection leaves an unset time unset, because a selection is part of the identity of a task or a page token.
func (v *Violations) selection(f Filter, nowMS int64) *storagev1.Selection {
	v.OptionalName(f.path("tenant"), f.Tenant)
	v.OptionalName(f.path("queue"), f.Queue)
	v.OptionalName(f.path("job_id"), f.JobId)
	v.OptionalName(f.path("id_prefix"), f.IdPrefix)
	v.Text(f.path("task"), f.Task, limits.MaxHeaderValueBytes)
	v.Text(f.path("handler"), f.Handler, limits.MaxHeaderValueBytes)
	v.Text(f.path("error_contains"), f.ErrorContains, limits.MaxReasonBytes)
	v.Text(f.path("sequence_key"), f.SequenceKey, limits.MaxKeyBytes)
	if f.Group != "" && (len(f.Group) != groupIDLength || strings.Trim(f.Group, groupIDAlphabet) != "") {
		v.Add(f.path("group"), "must be the id of a group of failures, which is %d lowercase hexadecimal digits", groupIDLength)
	}
	labels := f.Label
	if f.prefix != "" { // their order is no part of a task's identity, but the page tokens of older filters depend on it
		labels = sortedSet(labels)
	}
	s := &storagev1.Selection{
		Tenant: cmp.Or(f.Tenant, limits.DefaultName), Queue: f.Queue, JobId: f.JobId, IdPrefix: f.IdPrefix, Task: taskname.Shorten(f.Task),
		Handler: f.Handler, Labels: v.LabelFilters(f.path("label"), labels), States: v.states(f.path("state"), f.State),
		Kind: storagev1.ExecutionKind(f.Kind), Suspended: f.Suspended, Failing: f.Failing, DeadReason: storagev1.DeadReason(f.DeadReason),
		ErrorContains: f.ErrorContains, Group: f.Group, SequenceKey: f.SequenceKey, SinceMs: v.Instant(f.path("since"), f.Since, nowMS),
	}
	s.BeforeMs = v.Instant(f.path("before"), f.Before, nowMS)
	if s.BeforeMs != 0 && s.BeforeMs <= s.SinceMs {
		v.Add(f.path("before"), "is not after the start of the period")
	}
	return s
}

func sortedSet[T cmp.Ordered](values []T) []T {
	return slices.Compact(slices.Sorted(slices.Values(values)))
}

func (v *Violations) states(field string, states []carillonv1.ExecutionState) (stored []storagev1.ExecutionState) {
	if len(states) > limits.MaxStateFilters {
		v.Add(field, "has %d states; at most %d are allowed", len(states), limits.MaxStateFilters)
		return nil
	}
	for _, state := range sortedSet(states) {
		if state == carillonv1.ExecutionState_EXECUTION_STATE_UNSPECIFIED {
			v.Add(field, "has %d, which is not a valid state", state)
		}
		stored = append(stored, storagev1.ExecutionState(state))
	}
	return stored
}

// WhereMayMatch rejects a selection that excludes all the executions that a call applies to, because its caller has misunderstood
// something. applies selects their states, and what names them.
func (v *Violations) WhereMayMatch(s *storagev1.Selection, what string, applies func(storagev1.ExecutionState) bool) {
	timeless, isPossibleAtAll := s.CloneVT(), false
	timeless.SinceMs, timeless.BeforeMs = 0, 0
	for number := range storagev1.ExecutionState_name {
		state := storagev1.ExecutionState(number)
		if number == 0 || !applies(state) {
			continue
		}
		if filters.MayHaveState(s, state) {
			return
		}
		isPossibleAtAll = isPossibleAtAll || filters.MayHaveState(timeless, state)
	}
	if isPossibleAtAll {
		v.Add("where.state", "is required to select %s by time", what)
	} else {
		v.Add("where", "excludes all %s, and this call applies only to those", what)
	}
}

// NewestFirst rejects a stale read of a list in that order.
func (v *Violations) NewestFirst(isNewestFirst, isStale bool) {
	if isNewestFirst && isStale {
		v.Add("newest_first", "cannot be combined with a stale read")
	}
}
