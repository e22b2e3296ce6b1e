package selection

import (
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The field "where" needs a server of version 0.5.0. These functions use the older fields of a request whenever those can hold the whole
// filter, so that such commands work with any server. They never use them for a part of it, which would select more.

// hasOnly reports whether f has no fields other than its tenant and the given ones.
func hasOnly(f *v1.ExecutionFilter, names ...protoreflect.Name) bool {
	fits := true
	f.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		fits = field.Name() == "tenant" || slices.Contains(names, field.Name())
		return fits
	})
	return fits
}

// IsEmpty reports whether f selects its whole tenant.
func IsEmpty(f *v1.ExecutionFilter) bool { return hasOnly(f) }

// HasOnlyStates reports whether f selects all executions of its tenant that are in its states.
func HasOnlyStates(f *v1.ExecutionFilter) bool { return hasOnly(f, "state") }

// deadFields are those that the older forms of the calls on dead letters have.
var deadFields = []protoreflect.Name{"queue", "job_id", "state", "before", "error_contains", "dead_reason", "group", "sequence_key"}

func fitsDeadFields(f *v1.ExecutionFilter) bool { return IsOnlyDead(f) && hasOnly(f, deadFields...) }

// IsUnfinished reports whether an execution in this state has yet to end.
func IsUnfinished(state v1.ExecutionState) bool {
	return state < v1.ExecutionState_EXECUTION_STATE_SUCCEEDED
}

// ListRequests returns the requests that together list the executions of f: one, or else one for each state.
func ListRequests(f *v1.ExecutionFilter, isNewestFirst bool) []*v1.ListExecutionsRequest {
	fields := []protoreflect.Name{"queue", "job_id", "state", "kind", "label", "handler", "sequence_key", "suspended"}
	if !slices.ContainsFunc(f.State, IsUnfinished) && !f.GetSuspended() {
		fields = append(fields, "since", "before")
	}
	if IsOnlyDead(f) {
		fields = append(fields, deadFields...)
	}
	if !hasOnly(f, fields...) {
		return []*v1.ListExecutionsRequest{{Where: f, NewestFirst: isNewestFirst}}
	}
	states := f.State
	if len(states) == 0 {
		states = []v1.ExecutionState{v1.ExecutionState_EXECUTION_STATE_UNSPECIFIED}
	}
	var requests []*v1.ListExecutionsRequest
	for _, state := range states {
		req := &v1.ListExecutionsRequest{
			Tenant: f.Tenant, Queue: f.Queue, JobId: f.JobId, State: state, Kind: f.Kind, Label: f.Label, Handler: f.Handler,
			SequenceKey: f.SequenceKey, Suspended: f.Suspended, FinishedSince: f.Since, FinishedBefore: f.Before,
			ErrorContains: f.ErrorContains, DeadReason: f.DeadReason, DeadGroup: f.Group, NewestFirst: isNewestFirst,
		}
		if IsOnlyDead(f) && f.Since == nil && !isNewestFirst { // every version has this field
			req.FinishedBefore, req.DeadBefore = nil, f.Before
		}
		requests = append(requests, req)
	}
	return requests
}

// FailuresRequest returns the request that lists the failed attempts of f.
func FailuresRequest(f *v1.ExecutionFilter) *v1.ListFailuresRequest {
	if !hasOnly(f, "queue", "job_id", "since", "before") {
		return &v1.ListFailuresRequest{Where: f}
	}
	return &v1.ListFailuresRequest{Tenant: f.Tenant, Queue: f.Queue, JobId: f.JobId, Since: f.Since, Before: f.Before}
}

// GroupRequest returns the request that groups the failing executions of f.
func GroupRequest(f *v1.ExecutionFilter) *v1.GroupDeadLettersRequest {
	if !fitsDeadFields(f) {
		return &v1.GroupDeadLettersRequest{Where: f}
	}
	return &v1.GroupDeadLettersRequest{
		Tenant: f.Tenant, Queue: f.Queue, JobId: f.JobId, DeadBefore: f.Before, ErrorContains: f.ErrorContains, Reason: f.DeadReason,
		Group: f.Group, SequenceKey: f.SequenceKey, ByLocation: true,
	}
}

// CancelRequest returns the request that cancels the executions of f. all is --all.
func CancelRequest(f *v1.ExecutionFilter, all bool) *v1.CancelExecutionsRequest {
	if !hasOnly(f, "queue", "label", "id_prefix") {
		return &v1.CancelExecutionsRequest{Where: f}
	}
	filter := &v1.JobFilter{Tenant: f.Tenant, Queue: f.Queue, Label: f.Label, IdPrefix: f.IdPrefix, All: all}
	return &v1.CancelExecutionsRequest{Filter: filter}
}

// DeadLetters is the part of a requeue or a purge that selects. At most one field is set.
type DeadLetters struct {
	Where    *v1.ExecutionFilter
	Filter   *v1.DeadLetterFilter
	Group    *v1.DeadLetterGroupFilter
	Sequence *v1.DeadLetterSequenceFilter
}

// DeadLettersOf translates a result of ReadDead, or nil.
func DeadLettersOf(f *v1.ExecutionFilter) DeadLetters {
	if f == nil || !fitsDeadFields(f) {
		return DeadLetters{Where: f}
	}
	filter := &v1.DeadLetterFilter{
		Tenant: f.Tenant, Queue: f.Queue, JobId: f.JobId, DeadBefore: f.Before, ErrorContains: f.ErrorContains, Reason: f.DeadReason,
	}
	switch {
	case f.SequenceKey != "":
		return DeadLetters{Sequence: &v1.DeadLetterSequenceFilter{Key: f.SequenceKey, GroupId: f.Group, Filter: filter}}
	case f.Group != "":
		return DeadLetters{Group: &v1.DeadLetterGroupFilter{Id: f.Group, Filter: filter}}
	}
	return DeadLetters{Filter: filter}
}
