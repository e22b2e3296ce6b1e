package validate

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// WhereOf returns the field "where" of a request, or nil.
func WhereOf(req any) *carillonv1.ExecutionFilter {
	if r, ok := req.(interface {
		GetWhere() *carillonv1.ExecutionFilter
	}); ok {
		return r.GetWhere()
	}
	return nil
}

// Where validates and translates the field "where", which must not be nil. Its lists are sorted, because a selection is part of the
// identity of a task or a page token.
func (v *Violations) Where(f *carillonv1.ExecutionFilter, nowMS int64) *storagev1.Selection {
	v.OptionalName("where.tenant", f.Tenant)
	v.OptionalName("where.queue", f.Queue)
	v.OptionalName("where.job_id", f.JobId)
	v.OptionalName("where.id_prefix", f.IdPrefix)
	v.Text("where.task", f.Task, limits.MaxHeaderValueBytes)
	v.Text("where.handler", f.Handler, limits.MaxHeaderValueBytes)
	v.DeadReason("where.dead_reason", f.DeadReason)
	v.Text("where.error_contains", f.ErrorContains, limits.MaxReasonBytes)
	v.DeadGroup("where.group", f.Group)
	v.Text("where.sequence_key", f.SequenceKey, limits.MaxKeyBytes)
	if _, ok := carillonv1.ExecutionKind_name[int32(f.Kind)]; !ok {
		v.Add("where.kind", "is %d, which is not a valid kind", f.Kind)
	}
	s := &storagev1.Selection{
		Tenant: cmp.Or(f.Tenant, limits.DefaultName), Queue: f.Queue, JobId: f.JobId, IdPrefix: f.IdPrefix, Task: taskname.Shorten(f.Task),
		Handler: f.Handler, Labels: v.labelSelectors("where.label", f.Label), States: v.states("where.state", f.State),
		Kind: storagev1.ExecutionKind(f.Kind), Suspended: f.Suspended, Failing: f.Failing, DeadReason: storagev1.DeadReason(f.DeadReason),
		ErrorContains: f.ErrorContains, Group: f.Group, SequenceKey: f.SequenceKey, SinceMs: v.Instant("where.since", f.Since, nowMS),
	}
	s.BeforeMs = v.End("where.before", f.Before, s.SinceMs, nowMS)
	return s
}

func (v *Violations) labelSelectors(field string, labels []string) (selectors []*storagev1.LabelSelector) {
	for _, l := range v.LabelFilters(field, slices.Compact(slices.Sorted(slices.Values(labels)))) {
		selectors = append(selectors, &storagev1.LabelSelector{Key: l.Key, Value: l.Value, AnyValue: l.AnyValue})
	}
	return selectors
}

func (v *Violations) states(field string, states []carillonv1.ExecutionState) (stored []storagev1.ExecutionState) {
	if len(states) > limits.MaxStateFilters {
		v.Add(field, "has %d states; at most %d are allowed", len(states), limits.MaxStateFilters)
		return nil
	}
	for _, state := range slices.Compact(slices.Sorted(slices.Values(states))) {
		if _, ok := carillonv1.ExecutionState_name[int32(state)]; !ok || state == carillonv1.ExecutionState_EXECUTION_STATE_UNSPECIFIED {
			v.Add(field, "has %d, which is not a valid state", state)
		}
		stored = append(stored, storagev1.ExecutionState(state))
	}
	return stored
}

// OnlyWhere rejects the given filters of a request whose field "where" replaces them. A tenant may be repeated.
func (v *Violations) OnlyWhere(req proto.Message, s *storagev1.Selection, replaced ...protoreflect.Name) {
	m := req.ProtoReflect()
	for _, name := range replaced {
		field := m.Descriptor().Fields().ByName(name)
		if m.Has(field) && (name != "tenant" || m.Get(field).String() != s.Tenant) {
			v.Add(string(name), "cannot be combined with where; set it there instead")
		}
	}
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
		if fsm.MayHaveState(s, state) {
			return
		}
		isPossibleAtAll = isPossibleAtAll || fsm.MayHaveState(timeless, state)
	}
	if isPossibleAtAll {
		v.Add("where.state", "is required to select %s by time", what)
	} else {
		v.Add("where", "excludes all %s, and this call applies only to those", what)
	}
}

// IsWholeTenant reports whether a selection has nothing but its tenant.
func IsWholeTenant(s *storagev1.Selection) bool {
	return proto.Equal(s, &storagev1.Selection{Tenant: s.Tenant})
}

// TaskFilterOf returns the filter of a task that cancels or retries the executions of a selection.
func TaskFilterOf(s *storagev1.Selection) *storagev1.Filter {
	return &storagev1.Filter{Tenant: s.Tenant, Queue: s.Queue, IdPrefix: cmp.Or(s.JobId, s.IdPrefix), Labels: s.Labels, Selection: s}
}
