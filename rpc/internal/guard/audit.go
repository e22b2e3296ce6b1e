package guard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
)

// securityRetryAfter is the retry hint when the audit log or an identity provider is unavailable.
const securityRetryAfter = time.Second

// outcomeUnknown is recorded for an action that may or may not have taken effect.
const outcomeUnknown = "unknown"

// action describes the call for the audit log.
func (c *Caller) action(category access.Category) access.Action {
	return access.Action{
		Caller: c.source, Category: category, Name: c.call.Name, Target: c.scope.target(), Detail: c.scope.detail,
		RequestID: c.call.RequestID,
	}
}

// beginAudit records the intent of a privileged call. finish is nil if the call is not recorded.
func (c *Caller) beginAudit(ctx context.Context, r Rule) (finish func(outcome string), err error) {
	if r.category == 0 || c.scope.skipAudit || r.permission == access.Write && isRoutine(c.Principal, &c.scope) {
		return nil, nil
	}
	leave, err := c.guard.Pools.Audit.Enter(c.PoolIdentity())
	if err == nil {
		defer leave()
		finish, err = c.guard.audit.Begin(ctx, c.action(r.category))
	}
	if err != nil {
		return nil, c.auditFailure(r.category, err)
	}
	return finish, nil
}

// isRoutine reports whether a change to jobs is anonymous, or needs only the producer grants of p.
func isRoutine(p *access.Principal, s *scope) bool {
	isPrivileged := func(at tenantQueue) bool { return p != nil && !p.AllowsAsProducer(access.Write, at.tenant, at.queue) }
	for at := range s.reached {
		if isPrivileged(at) {
			return false
		}
	}
	if len(s.changed) == 0 {
		return !isPrivileged(tenantQueue{s.tenant, s.queue})
	}
	return !slices.ContainsFunc(s.changed, isPrivileged)
}

// recordEffect records something that the call has done, and that its request did not show.
func (c *Caller) recordEffect(ctx context.Context, effect access.Action) error {
	leave, err := c.guard.Pools.Audit.Enter(c.PoolIdentity())
	if err == nil {
		defer leave()
		err = c.guard.audit.Record(ctx, effect, access.OutcomeOK)
	}
	return c.auditFailure(effect.Category, err)
}

// auditFailure decides what an error of the audit log means for the call. Under enforce, and for changes of access, a call that
// cannot be recorded is refused. Other calls proceed.
func (c *Caller) auditFailure(category access.Category, err error) error {
	switch {
	case err == nil:
		return nil
	case c.Mode != access.Enforce && category != access.CategoryAccess:
		c.guard.log.Warn("a call is missing from the audit log", slog.String("call", c.call.Name),
			slog.String("request_id", c.call.RequestID), slog.Any("error", err))
		return nil
	}
	return &shard.Unavailable{Reason: "the call cannot be recorded in the audit log: " + err.Error(), RetryAfter: securityRetryAfter}
}

// outcomeOf names the result of a handler. One that returned neither a response nor an error has panicked.
func outcomeOf(responded bool, err error) string {
	if err == nil && responded {
		return access.OutcomeOK
	}
	var unavailable *shard.Unavailable
	if err == nil || errors.As(err, &unavailable) && unavailable.Ambiguous {
		return outcomeUnknown
	}
	switch apiErr, _ := apierror.From(err); apiErr.Code() {
	case connect.CodeCanceled, connect.CodeDeadlineExceeded:
		return outcomeUnknown
	default:
		return apiErr.Code().String()
	}
}

// describeUpdate lists the names of the fields that an update sets. It leaves out their values, which may be protected.
func describeUpdate(mask *fieldmaskpb.FieldMask, patch proto.Message) string {
	return "fields=" + strings.Join(updatedFields(mask, patch), ",")
}

func updatedFields(mask *fieldmaskpb.FieldMask, patch proto.Message) []string {
	var ignored validate.Violations // the handler reports them
	return ignored.Mask("", mask, patch.ProtoReflect()).Fields
}

// describeRequeueChanges names the fields that a requeue replaces, followed by a space, or returns "".
func describeRequeueChanges(r *carillonv1.RequeueDeadLettersRequest) (text string) {
	if r.Payload != nil || r.ContentType != nil {
		text = describeUpdate(nil, &carillonv1.JobPatch{Payload: r.Payload, ContentType: r.ContentType}) + " "
	}
	if r.UseCurrentDefinition {
		text += "use_current_definition=true "
	}
	if len(r.RepeatSteps) > 0 {
		text += fmt.Sprintf("repeat_steps=%.200q ", strings.Join(r.RepeatSteps, ",")) // they have not been validated yet
	}
	if len(r.KeepSteps) > 0 {
		text += fmt.Sprintf("keep_steps=%.200q ", strings.Join(r.KeepSteps, ","))
	}
	if r.Detach {
		text += "detach=true "
	}
	if len(r.Forget) > 0 {
		text += fmt.Sprintf("forget=%.200q ", strings.Join(r.Forget, ","))
	}
	return text
}

func describeGrants(grants []*carillonv1.Grant) string {
	parts := make([]string, len(grants))
	for i, g := range grants {
		// Only a grant that covers all of them may omit its tenants or queues.
		tenants, queues := cmp.Or(strings.Join(g.GetTenants(), ","), access.All), cmp.Or(strings.Join(g.GetQueues(), ","), access.All)
		parts[i] = fmt.Sprintf("role=%s tenants=%s queues=%s read_payloads=%t", access.Role(g.GetRole()), tenants, queues, g.GetReadPayloads())
	}
	return strings.Join(parts, "; ")
}

// describeSelection says which dead letters a request selects. It leaves out the error text of a filter.
func describeSelection(req validate.DeadLetterSelection) string {
	if where := req.GetWhere(); where != nil {
		return describeWhere(where)
	}
	f := validate.FilterOf(req).ExecutionFilter
	if f == nil {
		return fmt.Sprintf("count=%d ids=%s", len(req.GetExecutionIds()), strings.Join(req.GetExecutionIds(), ","))
	}
	text := fmt.Sprintf("queue=%s job=%s by_error_text=%t", f.Queue, f.JobId, f.ErrorContains != "" || f.Group != "")
	if f.SequenceKey != "" {
		text += fmt.Sprintf(" sequence_key=%.128q", f.SequenceKey)
	}
	if f.DeadReason != 0 {
		text += " reason=" + f.DeadReason.String()
	}
	if f.Before != nil {
		text += " dead_before=" + f.Before.AsTime().Format(time.RFC3339)
	}
	return text
}

// repairAuditTimeout limits the wait for the audit record of one step.
const repairAuditTimeout = 10 * time.Second

// AuditRepairStep adds a record of one step to that of the call, which was written before anything was known. The step has taken
// effect, so it is recorded even if the caller has gone, and a failure to record it does not stop the repair.
func AuditRepairStep(ctx context.Context, step *carillonv1.RepairStep) {
	c := CallerOf(ctx)
	action := c.action(access.CategoryRecovery)
	action.Detail = step.Description
	if step.Rows > 0 {
		action.Detail += fmt.Sprintf("; rows=%d", step.Rows)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), repairAuditTimeout)
	defer cancel()
	if err := c.guard.audit.Record(ctx, action, access.OutcomeOK); err != nil {
		c.guard.log.Warn("a step of a repair is missing from the audit log", "step", action.Detail, "request_id", c.call.RequestID, "error", err)
	}
}
