package validate

import (
	"cmp"
	"strings"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// TaskFilter validates and translates the filter of a task. Labels are sorted, because the filter is part of the task's
// identity and their order has no meaning.
func (v *Violations) TaskFilter(f *carillonv1.JobFilter) *storagev1.Filter {
	if f == nil {
		v.Add("filter", "is required")
		return nil
	}
	v.OptionalName("filter.tenant", f.Tenant)
	v.OptionalName("filter.queue", f.Queue)
	v.OptionalName("filter.id_prefix", f.IdPrefix)
	if !f.All && f.Queue == "" && f.IdPrefix == "" && len(f.Label) == 0 {
		v.Add("filter", "is empty; give a queue, a label or an id_prefix, or set all to select the whole tenant")
	}
	return &storagev1.Filter{
		Tenant: cmp.Or(f.Tenant, limits.DefaultName), Queue: f.Queue, IdPrefix: f.IdPrefix,
		Labels: v.labelSelectors("filter.label", f.Label),
	}
}

const (
	deadGroupIDLength   = 16
	deadGroupIDAlphabet = "0123456789abcdef"
)

func (v *Violations) DeadGroup(field, id string) {
	if id != "" && (len(id) != deadGroupIDLength || strings.Trim(id, deadGroupIDAlphabet) != "") {
		v.Add(field, "must be the id of a group of failures, which is %d lowercase hexadecimal digits", deadGroupIDLength)
	}
}

// DeadLetterSelection is what requeue and purge have in common.
type DeadLetterSelection interface {
	GetExecutionIds() []string
	GetFilter() *carillonv1.DeadLetterFilter
	GetGroup() *carillonv1.DeadLetterGroupFilter
	GetSequence() *carillonv1.DeadLetterSequenceFilter
	GetWhere() *carillonv1.ExecutionFilter
	GetRequestId() string
	GetRequestedBy() string
}

// DeadLetterFilter returns the filter of a selection by filter, group or sequence, and nil for a selection by ids. Of a selection by where,
// it has the tenant, the queue and the job.
func DeadLetterFilter(req DeadLetterSelection) *carillonv1.DeadLetterFilter {
	if where := req.GetWhere(); where != nil {
		return &carillonv1.DeadLetterFilter{Tenant: where.Tenant, Queue: where.Queue, JobId: where.JobId}
	}
	if group := req.GetGroup(); group != nil {
		return cmp.Or(group.Filter, &carillonv1.DeadLetterFilter{})
	}
	if sequence := req.GetSequence(); sequence != nil {
		return cmp.Or(sequence.Filter, &carillonv1.DeadLetterFilter{})
	}
	return req.GetFilter()
}

// DeadLetterGroup returns the id of the group that a selection is limited to, or "".
func DeadLetterGroup(req DeadLetterSelection) string {
	return cmp.Or(req.GetGroup().GetId(), req.GetSequence().GetGroupId())
}

// DeadLetterFilter validates and translates a filter of dead letters.
func (v *Violations) DeadLetterFilter(f *carillonv1.DeadLetterFilter, nowMS int64) *storagev1.Filter {
	if f == nil {
		return nil
	}
	v.OptionalName("filter.tenant", f.Tenant)
	v.OptionalName("filter.queue", f.Queue)
	v.OptionalName("filter.job_id", f.JobId)
	v.Text("filter.error_contains", f.ErrorContains, limits.MaxReasonBytes)
	v.DeadReason("filter.reason", f.Reason)
	// Unset stays unset: the filter is part of the task's identity, and a repeated call must find its task.
	before := v.Instant("filter.dead_before", f.DeadBefore, nowMS)
	tenant := f.Tenant
	if tenant == "" {
		tenant = limits.DefaultName
	}
	return &storagev1.Filter{
		Tenant: tenant, Queue: f.Queue, JobId: f.JobId, BeforeMs: before, ErrorContains: f.ErrorContains,
		Reason: storagev1.DeadReason(f.Reason),
	}
}

func (v *Violations) DeadReason(field string, reason carillonv1.DeadReason) {
	if _, ok := carillonv1.DeadReason_name[int32(reason)]; !ok {
		v.Add(field, "is %d, which is not a valid reason", reason)
	}
}

// End is Instant for the exclusive end of a period that begins at startMS.
func (v *Violations) End(field string, t *timestamppb.Timestamp, startMS, nowMS int64) int64 {
	endMS := v.Instant(field, t, nowMS)
	if endMS != 0 && endMS <= startMS {
		v.Add(field, "is not after the start of the period")
	}
	return endMS
}

// NewestFirst rejects a stale read of a list in that order.
func (v *Violations) NewestFirst(isNewestFirst, isStale bool) {
	if isNewestFirst && isStale {
		v.Add("newest_first", "cannot be combined with a stale read")
	}
}
