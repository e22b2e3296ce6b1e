package validate

import (
	"cmp"

	"google.golang.org/protobuf/reflect/protoreflect"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// Many requests have filters that are older than the field "where". This file translates them, so that the guard and the handlers see
// only one form.

// Filter is the filter of a request in the form of the field "where". Its ExecutionFilter is nil if the request has none.
type Filter struct {
	*v1.ExecutionFilter
	// prefix and names give the path of a field in the request, for errors.
	prefix string
	names  map[string]string
}

func (f Filter) path(field string) string { return cmp.Or(f.names[field], f.prefix+field) }

// DeadLetterSelection is what requeue and purge have in common.
type DeadLetterSelection interface {
	protoreflect.ProtoMessage
	GetExecutionIds() []string
	GetFilter() *v1.DeadLetterFilter
	GetGroup() *v1.DeadLetterGroupFilter
	GetSequence() *v1.DeadLetterSequenceFilter
	GetWhere() *v1.ExecutionFilter
	GetRequestId() string
	GetRequestedBy() string
}

// WhereOf returns the field "where" of a request, or nil.
func WhereOf(req any) *v1.ExecutionFilter {
	if r, ok := req.(interface{ GetWhere() *v1.ExecutionFilter }); ok {
		return r.GetWhere()
	}
	return nil
}

// FilterOf returns the filter of a request without validating it.
func FilterOf(req any) Filter {
	if where := WhereOf(req); where != nil {
		return Filter{where, "where.", nil}
	}
	switch r := req.(type) {
	case *v1.ListJobsRequest:
		return Filter{&v1.ExecutionFilter{Tenant: r.Tenant, Queue: r.Queue, IdPrefix: r.IdPrefix, Label: r.Label}, "", nil}
	case *v1.ListFailuresRequest:
		return Filter{&v1.ExecutionFilter{Tenant: r.Tenant, Queue: r.Queue, JobId: r.JobId, Since: r.Since, Before: r.Before}, "", nil}
	case *v1.ListExecutionsRequest: // narrowList adds the rest
		return Filter{&v1.ExecutionFilter{
			Tenant: r.Tenant, Queue: r.Queue, JobId: r.JobId, Handler: r.Handler, Label: r.Label, Kind: r.Kind, Suspended: r.Suspended,
			DeadReason: r.DeadReason, ErrorContains: r.ErrorContains, Group: r.DeadGroup, SequenceKey: r.SequenceKey,
			Since: r.FinishedSince, Before: r.FinishedBefore,
		}, "", map[string]string{"group": "dead_group", "since": "finished_since", "before": "finished_before"}}
	case *v1.GroupDeadLettersRequest:
		return Filter{&v1.ExecutionFilter{
			Tenant: r.Tenant, Queue: r.Queue, JobId: r.JobId, State: []v1.ExecutionState{v1.ExecutionState_EXECUTION_STATE_DEAD},
			DeadReason: r.Reason, ErrorContains: r.ErrorContains, Group: r.Group, SequenceKey: r.SequenceKey, Before: r.DeadBefore,
		}, "", map[string]string{"dead_reason": "reason", "before": "dead_before"}}
	case DeadLetterSelection:
		return deadLetterFilter(r)
	case interface{ GetFilter() *v1.JobFilter }:
		if f := r.GetFilter(); f != nil {
			return Filter{&v1.ExecutionFilter{Tenant: f.Tenant, Queue: f.Queue, IdPrefix: f.IdPrefix, Label: f.Label}, "filter.", nil}
		}
	}
	return Filter{}
}

func deadLetterFilter(req DeadLetterSelection) Filter {
	f, group := req.GetFilter(), ""
	names := map[string]string{"dead_reason": "filter.reason", "before": "filter.dead_before", "sequence_key": "sequence.key"}
	switch {
	case req.GetGroup() != nil:
		f, group, names["group"] = req.GetGroup().Filter, req.GetGroup().Id, "group.id"
	case req.GetSequence() != nil:
		f, group, names["group"] = req.GetSequence().Filter, req.GetSequence().GroupId, "sequence.group_id"
	case f == nil:
		return Filter{}
	}
	return Filter{&v1.ExecutionFilter{
		Tenant: f.GetTenant(), Queue: f.GetQueue(), JobId: f.GetJobId(), DeadReason: f.GetReason(), ErrorContains: f.GetErrorContains(),
		Group: group, SequenceKey: req.GetSequence().GetKey(), Before: f.GetDeadBefore(),
	}, "filter.", names}
}

// narrowList adds to s what the older filters of a list mean beyond their values: some select only dead letters, and the times select
// only finished executions.
func (v *Violations) narrowList(s *storagev1.Selection, req *v1.ListExecutionsRequest, nowMS int64) {
	const dead = storagev1.ExecutionState_EXECUTION_STATE_DEAD
	hasPeriod := s.SinceMs != 0 || s.BeforeMs != 0
	if req.State != v1.ExecutionState_EXECUTION_STATE_UNSPECIFIED {
		s.States = v.states("state", []v1.ExecutionState{req.State})
		if req.State < v1.ExecutionState_EXECUTION_STATE_SUCCEEDED && (req.NewestFirst || hasPeriod) {
			v.Add("state", "is not a final state, but only finished executions can be listed newest first or by time")
		}
	}
	if beforeMS := v.Instant("dead_before", req.DeadBefore, nowMS); beforeMS != 0 {
		s.BeforeMs = min(beforeMS, cmp.Or(s.BeforeMs, beforeMS))
	}
	onlyDead := req.DeadBefore != nil || s.DeadReason != 0 || s.ErrorContains != "" || s.Group != ""
	switch {
	case onlyDead && len(s.States) > 0 && s.States[0] != dead, hasPeriod && s.GetSuspended():
		s.States = []storagev1.ExecutionState{storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED} // matches nothing
	case onlyDead:
		s.States = []storagev1.ExecutionState{dead}
	}
}

// listFilters are the fields of lists and counts that the field "where" replaces.
var listFilters = []protoreflect.Name{
	"tenant", "job_id", "queue", "sequence_key", "state", "kind", "dead_reason", "dead_before", "error_contains", "dead_group", "label",
	"finished_since", "finished_before", "handler", "suspended", "reason", "group", "since", "before",
}

// onlyWhere rejects the older filters of a list or a count that has the field "where". Its tenant may be repeated.
func (v *Violations) onlyWhere(req protoreflect.Message, tenant string) {
	for _, name := range listFilters {
		field := req.Descriptor().Fields().ByName(name)
		if field != nil && req.Has(field) && (name != "tenant" || req.Get(field).String() != tenant) {
			v.Add(string(name), "cannot be combined with where; set it there instead")
		}
	}
}

// oneDeadLetterSelection checks that a requeue or a purge selects its dead letters in exactly one way.
func (v *Violations) oneDeadLetterSelection(req DeadLetterSelection) {
	ids, group, sequence := len(req.GetExecutionIds()), req.GetGroup(), req.GetSequence()
	hasIDsOrFilter := ids > 0 || req.GetFilter() != nil
	switch {
	case req.GetWhere() != nil && (hasIDsOrFilter || group != nil || sequence != nil):
		v.Add("where", "cannot be combined with execution_ids, filter, group or sequence")
	case sequence != nil && (hasIDsOrFilter || group != nil):
		v.Add("sequence", "cannot be combined with execution_ids, filter or group; use sequence.filter or sequence.group_id to narrow it")
	case group != nil && hasIDsOrFilter:
		v.Add("group", "cannot be combined with execution_ids or filter; use group.filter to narrow it")
	case ids > 0 && req.GetFilter() != nil:
		v.Add("filter", "cannot be combined with execution_ids; set only one of them")
	case sequence != nil && sequence.Key == "":
		v.Add("sequence.key", "is required")
	case group != nil && group.Id == "":
		v.Add("group.id", "is required")
	case ids == 0 && FilterOf(req).ExecutionFilter == nil:
		v.Add("filter", "is required unless execution_ids are given")
	case ids > limits.MaxDeadLetterIDs:
		v.Add("execution_ids", "has %d ids; at most %d are allowed", ids, limits.MaxDeadLetterIDs)
	}
}

// TaskFilter returns the stored form of s, the selection of a request that starts a task. It depends on the form of the request's filter,
// because a retry must find the task that an earlier release has stored.
func TaskFilter(req any, s *storagev1.Selection) *storagev1.Filter {
	f, hasWhere := &storagev1.Filter{Tenant: s.Tenant, Queue: s.Queue}, WhereOf(req) != nil
	if hasWhere {
		f.Selection = s
	}
	switch _, isForDead := req.(DeadLetterSelection); {
	case !isForDead:
		f.IdPrefix, f.Labels = cmp.Or(s.JobId, s.IdPrefix), s.Labels
	case hasWhere:
		f.JobId = s.JobId
	default:
		f.JobId, f.BeforeMs, f.ErrorContains, f.Reason = s.JobId, s.BeforeMs, s.ErrorContains, s.DeadReason
		f.DeadGroup, f.SequenceKey = s.Group, s.SequenceKey
	}
	return f
}
