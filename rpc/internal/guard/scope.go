package guard

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/staleness"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// scope compares what a request touches with a principal's grants, and describes it for the audit log and the rate limits.
//
// A request that names a job or an execution does not name its queue, so for a principal that is limited to some queues the
// queue is read first. The read and the command are not atomic: a job that someone else moves to another queue at that moment
// can still be changed.
type scope struct {
	ctx       context.Context
	guard     *Guard
	principal *access.Principal
	// isStale and maxStaleness are those of the request, and also apply to the read of its job.
	isStale      bool
	maxStaleness time.Duration

	// kind, tenant and name form the audit record's target, such as job/acme/report. tenant is charged for the call.
	kind, tenant, name string
	// queue is the queue of the job that the call is about, or access.All if it was not read.
	queue  string
	detail string
	// skipAudit is set if this use of an audited call is not privileged, as with a dry run.
	skipAudit bool
	// stored is the job that the call is about, if it was read.
	stored *storagev1.Job
	// changed lists where the call changes existing jobs, unless tenant and queue say it all.
	changed []tenantQueue
	// reached holds the queues of the workflow steps and children that the call affects.
	reached map[tenantQueue]bool
	// cancels selects the executions whose children are cancelled if the call applies to them. It is nil if the call cancels none.
	cancels selector
	// debounced has the workflows that the creates in the request would replace or cancel.
	debounced debouncedSteps
}

type tenantQueue struct{ tenant, queue string }

// reach notes that the call affects a step or a child in a queue.
func (s *scope) reach(tenant, queue string) {
	if s.reached == nil {
		s.reached = map[tenantQueue]bool{}
	}
	s.reached[tenantQueue{tenant, queue}] = true
}

func (s *scope) target() string {
	name := s.name
	if strings.HasPrefix(name, "crl_") { // a secret, given by mistake in place of a name
		name = "(secret)"
	}
	return strings.Join(slices.DeleteFunc([]string{s.kind, s.tenant, name}, func(part string) bool { return part == "" }), "/")
}

// span is the tenant or queue in a check: a name from a request, or else allNames or anyName.
type span struct {
	name        string
	fromRequest bool
}

var (
	allNames = span{name: access.All}
	anyName  = span{name: access.Any}
)

// named is the span of a name from a request. An empty name means fallback.
func named(name string, fallback span) span {
	if name == "" {
		return fallback
	}
	return span{name, true}
}

func namedOrDefault(name string) span { return span{cmp.Or(name, limits.DefaultName), true} }

// describe names the span for an error message, unless it is anyName.
func (s span) describe(noun string) []string {
	switch s {
	case allNames:
		return []string{"all " + noun + "s"}
	case anyName:
		return nil
	}
	return []string{fmt.Sprintf("%s %q", noun, s.name)}
}

// need returns nil if the principal has the permission for the tenant and the queue.
func (s *scope) need(p access.Permission, tenant, queue span) error {
	if s.principal.Allows(p, access.All, access.All) {
		return nil
	}
	var v validate.Violations // a name such as "*" must not be read as a pattern
	if tenant.fromRequest {
		v.Name("tenant", tenant.name)
	}
	if queue.fromRequest {
		v.Name("queue", queue.name)
	}
	if err := v.Err(); err != nil || s.principal.Allows(p, tenant.name, queue.name) {
		return err
	}
	where := slices.Concat(tenant.describe("tenant"), queue.describe("queue"))
	return denied(s.principal, p, " for "+strings.Join(where, " and "))
}

func denied(principal *access.Principal, p access.Permission, where string) error {
	return connect.Errorf(connect.CodePermissionDenied, "%s needs %s%s", principal.Name, p.Requirement(), where)
}

// needStored is need for a queue that was read from storage, which the error must not name.
func (s *scope) needStored(p access.Permission, tenant, queue string) error {
	if s.principal.Allows(p, tenant, queue) {
		return nil
	}
	return denied(s.principal, p, fmt.Sprintf(" for tenant %q and the queue of this job", tenant))
}

// inTenant checks a call about a tenant's jobs, in one queue or, if queue is empty, in those that the principal can see.
func (s *scope) inTenant(p access.Permission, kind, tenant, queue string) error {
	s.kind, s.tenant = kind, cmp.Or(tenant, limits.DefaultName)
	return s.need(p, namedOrDefault(tenant), named(queue, anyName))
}

// newJob checks the creation of a job.
func (s *scope) newJob(tenant string, job *carillonv1.JobSpec) error {
	if err := s.inTenant(access.Write, "job", tenant, cmp.Or(job.GetQueue(), limits.DefaultName)); err != nil {
		return err
	}
	return needSteps(s, access.Write, s.tenant, job.GetSteps())
}

// job checks a call about an existing job. A change to a missing or deleted job passes, because it may be the retry of a delete.
func (s *scope) job(p access.Permission, tenant, id string) error {
	found, err := s.findJob(p, tenant, id)
	switch {
	case err != nil || s.queue == access.All && s.principal.Allows(p, s.tenant, access.All):
		return err
	case found != nil && (p == access.Read || found.State != storagev1.JobState_JOB_STATE_DELETED):
		return s.needStored(p, s.tenant, s.queue)
	case p == access.Read:
		return apierror.NotFound("no job %q in tenant %q", id, s.tenant)
	}
	return nil
}

// putJob checks a call that creates a job in a queue, or replaces one that may be in another.
func (s *scope) putJob(tenant, id string, job *carillonv1.JobSpec) error {
	if err := s.newJob(tenant, job); err != nil {
		return err
	}
	found, err := s.findJob(access.Write, tenant, id)
	if err != nil || found == nil || found.State == storagev1.JobState_JOB_STATE_DELETED {
		s.queue = cmp.Or(job.GetQueue(), limits.DefaultName)
		return err
	}
	return s.needStored(access.Write, s.tenant, s.queue)
}

// findJob checks the tenant, and reads the job if any decision depends on its queue.
func (s *scope) findJob(p access.Permission, tenant, id string) (found *query.JobView, err error) {
	s.name, s.queue = id, access.All
	if err := s.inTenant(p, "job", tenant, ""); err != nil || !s.dependsOnQueue(p, s.tenant) {
		return nil, err
	}
	var v validate.Violations
	if v.Job(id, tenant); len(v.List) > 0 {
		return nil, v.Err()
	}
	ctx, _ := staleness.Track(s.ctx, s.maxStaleness)
	view, err := reads.FindJob(ctx, s.guard.state, keys.JobRef{Tenant: s.tenant, JobID: id}, s.isStale)
	if s.stored, s.queue = view.Job, access.All; view.Job == nil {
		return nil, err
	}
	s.queue = cmp.Or(view.Job.GetTemplate().GetQueue(), view.Job.Queue, access.All)
	return &view, nil
}

// dependsOnQueue reports whether the principal has p, or may read payloads, for only some queues of the tenant.
func (s *scope) dependsOnQueue(p access.Permission, tenant string) bool {
	allows := s.principal.Allows
	return !allows(p, tenant, access.All) || allows(access.ReadPayloads, tenant, access.Any) && !allows(access.ReadPayloads, tenant, access.All)
}

// execution checks the tenant of an execution. The caller checks the queue.
func (s *scope) execution(p access.Permission, field, id string) (keys.Identity, error) {
	var v validate.Violations
	identity := v.Execution(field, id)
	s.kind, s.name, s.queue = "execution", id, access.All
	if err := v.Err(); err != nil {
		if s.principal.Allows(p, access.All, access.All) {
			err = nil // the handler reports it together with the request's other violations
		}
		return identity, err
	}
	s.tenant = identity.Tenant
	return identity, s.need(p, named(identity.Tenant, allNames), anyName)
}

// executions checks a change to executions, and returns their tenants. Executions that do not exist pass.
func (s *scope) executions(p access.Permission, field string, ids []string) (tenants []string, err error) {
	seen, toRead := map[string]bool{}, []keys.Identity{}
	for _, id := range ids[:min(len(ids), limits.MaxDeadLetterIDs)] { // the handler rejects a longer list
		identity, err := s.execution(p, field, id)
		if err != nil {
			return nil, err
		}
		seen[identity.Tenant] = true
		if !s.principal.Allows(p, identity.Tenant, access.All) {
			toRead = append(toRead, identity)
		}
	}
	queues, steps := make([]string, len(toRead)), make([][]*storagev1.Step, len(toRead))
	mayHaveChildren := make([]bool, len(toRead))
	_, err = reads.FindExecutions(s.ctx, s.guard.state, toRead, func(i int, e *storagev1.Execution, _ []byte) {
		if e != nil {
			queues[i] = cmp.Or(strings.Clone(e.Template.GetQueue()), access.All)
			steps[i] = reads.StepQueues(e.Template.GetSteps())
			mayHaveChildren[i] = e.HasJournal || len(steps[i]) > 0
		}
	})
	for i, queue := range queues {
		if err == nil && queue != "" {
			s.queue = queue
			err = cmp.Or(s.needStored(p, toRead[i].Tenant, queue), needSteps(s, p, toRead[i].Tenant, steps[i]))
		}
		if err == nil && mayHaveChildren[i] {
			err = needChildrenOf(s, p, toRead[i])
		}
	}
	if err != nil {
		return nil, err
	}
	return slices.Sorted(maps.Keys(seen)), nil
}

// deadLetters checks a requeue or a purge. toQueue is the queue that a requeue moves executions to, if any.
func (s *scope) deadLetters(req validate.DeadLetterSelection, toQueue string) error {
	s.detail = describeSelection(req)
	if toQueue != "" {
		s.detail = "to_queue=" + toQueue + " " + s.detail
	}
	tenants, err := s.executions(access.Operate, "execution_ids", req.GetExecutionIds())
	if f := validate.FilterOf(req); f.ExecutionFilter != nil && err == nil {
		tenant := namedOrDefault(f.Tenant)
		tenants, err = append(tenants, tenant.name), s.need(access.Operate, tenant, named(f.Queue, allNames))
	}
	s.kind, s.tenant, s.name = "dead-letters", "", ""
	if len(tenants) == 1 {
		s.tenant = tenants[0]
	}
	for _, tenant := range tenants {
		if toQueue != "" && err == nil {
			err = s.need(access.Write, namedOrDefault(tenant), named(toQueue, allNames))
		}
	}
	return err
}

// claim checks a claim. A worker receives the jobs of every tenant in its queues.
func (s *scope) claim(queues []string) error {
	for _, queue := range queues[:min(len(queues), limits.MaxClaimQueues)] { // the handler rejects a longer list
		s.kind, s.name = "queue", queue
		if err := s.need(access.Work, allNames, span{queue, true}); err != nil {
			return err
		}
	}
	return nil
}

// object checks a call about something that is not a job, and that affects the given tenants and queues.
func (s *scope) object(p access.Permission, kind, name string, tenant, queue span) error {
	s.kind, s.name = kind, name
	return s.need(p, tenant, queue)
}

// deletePauseRule checks the deletion of a rule, which affects all queues of the rule's tenant.
func (s *scope) deletePauseRule(id string) error {
	s.kind, s.name = "pause", id
	if s.principal.Allows(access.Operate, access.All, access.All) {
		return nil
	}
	var v validate.Violations
	if v.Name("id", id); len(v.List) > 0 {
		return v.Err()
	}
	rule, err := s.guard.state.PauseRule(s.ctx, id)
	if err != nil || s.principal.Allows(access.Operate, cmp.Or(rule.Tenant, access.All), access.All) {
		return err
	}
	return denied(s.principal, access.Operate, " for all queues of the rule's tenant")
}

func IsClusterOperator(p *access.Principal) bool {
	return p.Allows(access.Operate, access.All, access.All)
}

// events checks a call that reads the events that match f.
func (s *scope) events(f *carillonv1.EventFilter) error {
	s.kind, s.tenant = "events", f.GetTenant()
	return s.need(access.Read, named(f.GetTenant(), anyName), named(f.GetQueue(), anyName))
}
