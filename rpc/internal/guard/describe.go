package guard

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// filterRequest starts a task that changes all jobs or executions that match a filter.
type filterRequest interface {
	proto.Message
	GetFilter() *v1.JobFilter
	GetDryRun() bool
}

// describeRequest summarizes a request for its audit record, or marks a use of an audited call that is not privileged. A request
// without a case is recorded with its target alone.
func describeRequest(s *scope, req proto.Message) {
	switch r := req.(type) {
	case *v1.CreateJobRequest:
		noteDebounces(s, r)
	case *v1.BatchCreateJobsRequest:
		noteDebounces(s, r.Items...)
	case *v1.PutJobRequest:
		s.skipAudit = r.ValidateOnly
	case *v1.ListJobsRequest:
		s.skipAudit = !r.ForExport
	case *v1.ListExecutionsRequest:
		s.skipAudit = !r.Payloads
		if r.Payloads && r.Where != nil {
			s.detail = describeWhere(r.Where)
		} else if r.Payloads {
			s.detail = fmt.Sprintf("queue=%s job=%s state=%s", r.Queue, r.JobId, r.State)
		}
	case *v1.ExportShardRequest:
		s.skipAudit = r.PageToken != "" // it names a snapshot whose first page was audited
	case filterRequest:
		f := r.GetFilter()
		s.detail, s.skipAudit = fmt.Sprintf("queue=%s id_prefix=%s labels=%s", f.GetQueue(), f.GetIdPrefix(), f.GetLabel()), r.GetDryRun()
		if where := validate.WhereOf(r); where != nil {
			s.detail = describeWhere(where)
		}
	case *v1.RetryExecutionsRequest:
		s.detail, s.skipAudit = describeWhere(cmp.Or(r.Where, &v1.ExecutionFilter{})), r.DryRun
	case *v1.UpdateJobRequest:
		s.detail = describeUpdate(r.UpdateMask, r.Job)
	case *v1.CancelExecutionRequest:
		if r.SkipCleanup {
			s.detail = "skip_cleanup=true"
		}
	case *v1.SignalJobRequest, *v1.SignalExecutionRequest:
		s.detail = fmt.Sprintf("signal=%.128q", r.(interface{ GetName() string }).GetName())
	case *v1.CreateQueueRequest:
		s.detail = describeUpdate(nil, r.Queue)
	case *v1.UpdateQueueRequest:
		s.detail = describeUpdate(r.UpdateMask, r.Queue)
	case *v1.CreateTenantRequest:
		s.detail = describeUpdate(nil, r.Tenant)
	case *v1.UpdateTenantRequest:
		s.detail = describeUpdate(r.UpdateMask, r.Tenant)
	case *v1.CreatePauseRuleRequest:
		s.detail = fmt.Sprintf("tenant=%s labels=%s", cmp.Or(r.Rule.GetTenant(), access.All), r.Rule.GetLabel())
	case *v1.TransferLeaderRequest:
		s.detail = r.String()
	case *v1.SetAuthModeRequest:
		s.detail = r.Mode.String()
	case *v1.CreateTokenRequest:
		s.detail = describeGrants(r.Grants)
	case *v1.PutBindingRequest:
		s.detail = describeCondition(r.Binding) + " " + describeGrants(r.Binding.GetGrants())
	case *v1.CreateEventConsumerRequest:
		f := r.Filter
		s.detail = fmt.Sprintf("tenant=%s queue=%s job=%s %s", f.GetTenant(), f.GetQueue(), f.GetJobId(), describeStart(r.Start))
	case *v1.ResetEventConsumerRequest:
		s.detail = describeStart(r.Start)
	case *v1.ApplyRepairRequest:
		s.detail = fmt.Sprintf("discard_rows=%d", len(r.DiscardRows))
	case *v1.UndeleteJobsRequest:
		s.detail, s.skipAudit = fmt.Sprintf("jobs=%d", len(r.Jobs)), r.DryRun
	case *v1.SplitShardRequest:
		s.detail, s.skipAudit = fmt.Sprintf("loosen_key_limits=%t", r.LoosenKeyLimits), r.DryRun
	case *v1.SetRegionsRequest:
		s.detail = fmt.Sprintf("home=%q standby=%q", r.Home, r.Standby)
	case *v1.FailOverRequest:
		s.detail, s.skipAudit = fmt.Sprintf("accept_lost_shards=%t", r.AcceptLostShards), r.DryRun
	case *v1.UpdateAutoSplitRequest:
		s.detail = describeSetFields(r)
	case *v1.ReleaseQuarantineRequest:
		s.detail = "mode=" + cmp.Or(r.Mode, v1.ReleaseMode_RELEASE_MODE_DEAD_LETTERS).String()
		if r.Until != nil {
			s.detail += " until=" + r.Until.AsTime().Format(time.RFC3339Nano)
		}
	}
}

// describeSetFields lists the scalar fields that a request sets, as name=value. Protobuf's own text format varies between builds.
func describeSetFields(req proto.Message) string {
	var parts []string
	m := req.ProtoReflect()
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); m.Has(f) {
			value := m.Get(f).Interface()
			if f.Message() != nil {
				if d, ok := m.Get(f).Message().Interface().(*durationpb.Duration); ok {
					value = d.AsDuration()
				}
			}
			parts = append(parts, fmt.Sprintf("%s=%v", f.Name(), value))
		}
	}
	return strings.Join(parts, " ")
}

func describeCondition(b *v1.Binding) string {
	if j := b.GetJwt(); j != nil {
		return fmt.Sprintf("issuer=%q claim=%q match=%s value=%q", j.Issuer, j.Claim, j.Match, j.Value)
	}
	return fmt.Sprintf("certificate=%q claim=%q value=%q", b.GetCertificate(), b.GetClaim(), b.GetValue())
}

func describeStart(start *v1.EventStart) string {
	switch {
	case start.GetOldest():
		return "start=oldest"
	case start.GetTime() != nil:
		return "start=" + start.Time.AsTime().Format(time.RFC3339Nano)
	}
	return "start=now"
}
