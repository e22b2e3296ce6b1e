package rpc

import (
	"cmp"
	"fmt"
	"maps"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// rule says who may make a call, and whether the call is audited. docs/security.md has the same rules as a table.
type rule struct {
	// permission is needed for at least one tenant and queue. It is 0 if every authenticated caller may make the call.
	permission access.Permission
	// category is that of the call's audit record, or 0 if it has none.
	category access.Category
	// inspect checks the tenants and queues that the request touches. It is nil if filter or the handler does that for each item.
	inspect func(*scope, proto.Message) error
	// isReport marks heartbeats and completions. Their lease tokens authorize them, and exempt them from rate limits.
	isReport bool
}

func (r rule) check(s *scope, req proto.Message) error {
	var err error
	if r.inspect != nil {
		err = r.inspect(s, req)
	}
	if r.permission == 0 || s.principal.Allows(r.permission, access.Any, access.Any) {
		return err
	}
	return denied(s.principal, r.permission, "")
}

const notAudited access.Category = 0

// ruleFor makes a rule whose check receives the request as its own type.
func ruleFor[Req any](p access.Permission, category access.Category, inspect func(*scope, Req) error) rule {
	return rule{permission: p, category: category, inspect: func(s *scope, req proto.Message) error { return inspect(s, req.(Req)) }}
}

type jobRequest interface {
	GetTenant() string
	GetId() string
}

type namedRequest interface{ GetName() string }

var (
	anyCaller   = rule{}
	leaseReport = rule{permission: access.Work, isReport: true}
	readJob     = ruleFor(access.Read, notAudited, func(s *scope, r jobRequest) error { return s.job(access.Read, r.GetTenant(), r.GetId()) })
	changeJob   = ruleFor(access.Write, access.CategoryChange, func(s *scope, r jobRequest) error {
		return s.job(access.Write, r.GetTenant(), r.GetId())
	})
	changeJobAndExecutions = ruleFor(access.Write, access.CategoryChange, inspectJobAndExecutions)
)

// clusterWide is the rule of a call that needs p for all tenants and queues. name returns the name of the call's object.
func clusterWide[Req any](p access.Permission, category access.Category, kind string, name func(Req) string) rule {
	return ruleFor(p, category, func(s *scope, r Req) error { return s.object(p, kind, name(r), allNames, allNames) })
}

func unnamed(proto.Message) string { return "" }

// detailed adds a summary of the request to the audit record of a rule.
func detailed[Req any](r rule, describe func(Req) string) rule {
	return ruleFor(r.permission, r.category, func(s *scope, req Req) error {
		s.detail = describe(req)
		return r.inspect(s, any(req).(proto.Message))
	})
}

// changeQueue is the rule for changing the settings of a queue, which affect every tenant in it.
func changeQueue[Req any](name func(Req) string) rule {
	return ruleFor(access.Operate, access.CategoryChange, func(s *scope, r Req) error {
		return s.object(access.Operate, "queue", name(r), allNames, named(name(r), allNames))
	})
}

// rules has the rule of every call. NewHandler fails if one is missing.
var rules = mergeRules(generalRules, eventRules, backupRules, restoreRules, reconcileRules, repairRules)

func mergeRules(parts ...map[protoreflect.Name]rule) map[protoreflect.Name]rule {
	all := map[protoreflect.Name]rule{}
	for _, part := range parts {
		maps.Copy(all, part)
	}
	return all
}

var generalRules = map[protoreflect.Name]rule{
	"CreateJob": ruleFor(access.Write, access.CategoryChange, func(s *scope, r *v1.CreateJobRequest) error {
		noteDebounces(s, r)
		return s.newJob(r.Job.GetTenant(), r.Job.GetQueue())
	}),
	"BatchCreateJobs": ruleFor(access.Write, access.CategoryChange, func(s *scope, r *v1.BatchCreateJobsRequest) error {
		s.kind = "jobs"
		noteDebounces(s, r.Items...)
		return nil // the handler checks each item
	}),
	"GetJob": ruleFor(access.Read, notAudited, func(s *scope, r *v1.GetJobRequest) error {
		s.name = r.Id
		return s.inTenant(access.Read, "job", r.Tenant, "") // filter checks the queue
	}),
	"ListJobs":        ruleFor(access.Read, access.CategoryExport, inspectListJobs),
	"UpdateJob":       ruleFor(access.Write, access.CategoryChange, inspectUpdateJob),
	"PutJob":          ruleFor(access.Write, access.CategoryChange, inspectPutJob),
	"PauseJob":        changeJobAndExecutions,
	"ResumeJob":       changeJobAndExecutions,
	"DeleteJob":       changeJobAndExecutions,
	"TriggerJob":      changeJob,
	"BackfillJob":     changeJob,
	"CancelBackfill":  changeJob,
	"GetJobHistory":   readJob,
	"ListOccurrences": readJob,
	"PreviewResume":   readJob,

	"PreviewSchedule": {permission: access.Read},
	"ListZoneChanges": ruleFor(access.Read, notAudited, func(s *scope, r *v1.ListZoneChangesRequest) error {
		if r.AllTenants {
			return s.need(access.Read, allNames, allNames)
		}
		return cmp.Or(s.inTenant(access.Read, "jobs", r.Tenant, ""), s.need(access.Read, namedOrDefault(r.Tenant), allNames))
	}),

	"Claim":              ruleFor(access.Work, notAudited, func(s *scope, r *v1.ClaimRequest) error { return s.claim(r.Queues) }),
	"Heartbeat":          leaseReport,
	"Complete":           leaseReport,
	"HeartbeatExecution": leaseReport,
	"CompleteExecution":  leaseReport,

	"GetExecution": ruleFor(access.Read, notAudited, func(s *scope, r *v1.GetExecutionRequest) error {
		_, err := s.execution(access.Read, "id", r.Id) // filter checks the queue
		return err
	}),
	"ListExecutions": ruleFor(access.Read, access.CategoryExport, inspectListExecutions),
	"CancelExecution": ruleFor(access.Write, access.CategoryChange, func(s *scope, r *v1.CancelExecutionRequest) error {
		_, err := s.executions(access.Write, "id", []string{r.Id})
		return err
	}),
	"RequeueDeadLetters": ruleFor(access.Operate, access.CategoryChange, func(s *scope, r *v1.RequeueDeadLettersRequest) error {
		err := s.deadLetters(r, r.ToQueue)
		s.detail = describeRequeueChanges(r) + s.detail // first, because a long list of ids is truncated
		return err
	}),
	"PurgeDeadLetters": ruleFor(access.Operate, access.CategoryPurge, func(s *scope, r *v1.PurgeDeadLettersRequest) error {
		return s.deadLetters(r, "")
	}),

	"RetryExecution": ruleFor(access.Write, access.CategoryChange, func(s *scope, r *v1.RetryExecutionRequest) error {
		_, err := s.executions(access.Write, "id", []string{r.Id})
		return err
	}),
	"CancelExecutions": ruleFor(access.Operate, access.CategoryChange, byFilter("executions")),
	"DeleteJobs":       ruleFor(access.Operate, access.CategoryPurge, inspectDeleteJobs),
	"GroupDeadLetters": ruleFor(access.Read, notAudited, inspectGroupDeadLetters),

	"WaitJob": readJob,
	"ListWorkers": ruleFor(access.Read, notAudited, func(s *scope, r *v1.ListWorkersRequest) error {
		return s.object(access.Read, "workers", "", anyName, named(r.Queue, anyName))
	}),
	"ListUpcomingRuns": ruleFor(access.Read, notAudited, func(s *scope, r *v1.ListUpcomingRunsRequest) error {
		return s.inTenant(access.Read, "jobs", r.Tenant, r.Queue)
	}),
	// The counts cannot be filtered afterwards, so they need every queue that they include.
	"GetUpcomingLoad": ruleFor(access.Read, notAudited, func(s *scope, r *v1.GetUpcomingLoadRequest) error {
		s.kind, s.tenant = "jobs", namedOrDefault(r.Tenant).name
		return s.need(access.Read, namedOrDefault(r.Tenant), named(r.Queue, allNames))
	}),
	"ListFailures": ruleFor(access.Read, notAudited, func(s *scope, r *v1.ListFailuresRequest) error {
		return s.inTenant(access.Read, "executions", r.Tenant, r.Queue)
	}),
	"GetThroughput": ruleFor(access.Read, notAudited, inspectGetThroughput),

	"CreateQueue": detailed(changeQueue(func(r *v1.CreateQueueRequest) string { return r.Queue.GetName() }),
		func(r *v1.CreateQueueRequest) string { return describeUpdate(nil, r.Queue) }),
	"GetQueue": ruleFor(access.Read, notAudited, func(s *scope, r *v1.GetQueueRequest) error {
		return s.object(access.Read, "queue", r.Name, anyName, named(r.Name, allNames))
	}),
	"ListQueues": {permission: access.Read},
	"UpdateQueue": detailed(changeQueue(namedRequest.GetName), func(r *v1.UpdateQueueRequest) string {
		return describeUpdate(r.UpdateMask, r.Queue)
	}),
	"DeleteQueue": changeQueue(namedRequest.GetName),

	// A tenant's settings include its quotas and its weight, so an operator of that tenant alone cannot change them.
	"CreateTenant": detailed(clusterWide(access.Operate, access.CategoryChange, "tenant", func(r *v1.CreateTenantRequest) string {
		return r.Tenant.GetName()
	}), func(r *v1.CreateTenantRequest) string { return describeUpdate(nil, r.Tenant) }),
	"GetTenant": ruleFor(access.Read, notAudited, func(s *scope, r *v1.GetTenantRequest) error {
		return s.inTenant(access.Read, "tenant", r.Name, "")
	}),
	"ListTenants": {permission: access.Read},
	"UpdateTenant": detailed(clusterWide(access.Operate, access.CategoryChange, "tenant", namedRequest.GetName),
		func(r *v1.UpdateTenantRequest) string { return describeUpdate(r.UpdateMask, r.Tenant) }),
	"DeleteTenant": clusterWide(access.Administer, access.CategoryPurge, "tenant", namedRequest.GetName),

	// A pause rule without a tenant applies to all of them.
	"CreatePauseRule": ruleFor(access.Operate, access.CategoryChange, func(s *scope, r *v1.CreatePauseRuleRequest) error {
		s.detail = fmt.Sprintf("tenant=%s labels=%s", cmp.Or(r.Rule.GetTenant(), access.All), r.Rule.GetLabel())
		return s.object(access.Operate, "pause", r.Rule.GetId(), named(r.Rule.GetTenant(), allNames), allNames)
	}),
	"GetPauseRule":   {permission: access.Read},
	"ListPauseRules": {permission: access.Read},
	"DeletePauseRule": ruleFor(access.Operate, access.CategoryChange, func(s *scope, r *v1.DeletePauseRuleRequest) error {
		return s.deletePauseRule(r.Id)
	}),

	"GetCluster":     clusterWide(access.Read, notAudited, "cluster", unnamed),
	"TransferLeader": detailed(clusterWide(access.Operate, access.CategoryChange, "cluster", unnamed), (*v1.TransferLeaderRequest).String),
	"DrainNode":      clusterWide(access.Operate, access.CategoryChange, "node", (*v1.DrainNodeRequest).GetNode),
	"UndrainNode":    clusterWide(access.Operate, access.CategoryChange, "node", (*v1.UndrainNodeRequest).GetNode),
	"RemoveNode":     clusterWide(access.Administer, access.CategoryRecovery, "node", (*v1.RemoveNodeRequest).GetNode),
	"ReplaceStore":   clusterWide(access.Administer, access.CategoryRecovery, "node", (*v1.ReplaceStoreRequest).GetNode),
	"VerifyCluster":  clusterWide(access.Operate, notAudited, "cluster", unnamed),
	"GetClock":       anyCaller,
	"AdvanceClock":   clusterWide(access.Operate, notAudited, "clock", unnamed),

	"WhoAmI": anyCaller,
	"SetAuthMode": detailed(clusterWide(access.Administer, access.CategoryAccess, "auth-mode", unnamed),
		func(r *v1.SetAuthModeRequest) string { return r.Mode.String() }),
	"CreateToken": detailed(clusterWide(access.Administer, access.CategoryAccess, "token", namedRequest.GetName),
		func(r *v1.CreateTokenRequest) string { return describeGrants(r.Grants) }),
	"ListTokens":  clusterWide(access.Administer, notAudited, "tokens", unnamed),
	"RevokeToken": clusterWide(access.Administer, access.CategoryAccess, "token", namedRequest.GetName),
	"PutBinding": detailed(clusterWide(access.Administer, access.CategoryAccess, "binding", namedRequest.GetName),
		func(r *v1.PutBindingRequest) string {
			b := r.Binding
			if j := b.GetJwt(); j != nil {
				return fmt.Sprintf("issuer=%q claim=%q match=%s value=%q %s", j.Issuer, j.Claim, j.Match, j.Value, describeGrants(b.GetGrants()))
			}
			return fmt.Sprintf("certificate=%q claim=%q value=%q %s", b.GetCertificate(), b.GetClaim(), b.GetValue(), describeGrants(b.GetGrants()))
		}),
	"ListBindings":     clusterWide(access.Administer, notAudited, "bindings", unnamed),
	"DeleteBinding":    clusterWide(access.Administer, access.CategoryAccess, "binding", namedRequest.GetName),
	"ListAuditRecords": clusterWide(access.Administer, notAudited, "audit", unnamed),
}

func inspectListJobs(s *scope, r *v1.ListJobsRequest) error {
	if err := s.inTenant(access.Read, "jobs", r.Tenant, r.Queue); err != nil || !r.ForExport {
		s.skipAudit = true
		return err
	}
	s.detail = fmt.Sprintf("queue=%s id_prefix=%s labels=%s", r.Queue, r.IdPrefix, r.Label)
	return s.need(access.ReadPayloads, namedOrDefault(r.Tenant), named(r.Queue, anyName))
}

func inspectListExecutions(s *scope, r *v1.ListExecutionsRequest) error {
	s.skipAudit = !r.Payloads
	err := s.inTenant(access.Read, "executions", r.Tenant, r.Queue)
	if r.Payloads && err == nil {
		s.detail = fmt.Sprintf("queue=%s job=%s state=%s", r.Queue, r.JobId, r.State)
		err = s.need(access.ReadPayloads, namedOrDefault(r.Tenant), named(r.Queue, anyName))
	}
	if (r.ErrorContains != "" || r.DeadGroup != "") && err == nil { // a match would reveal the text
		err = s.need(access.ReadPayloads, namedOrDefault(r.Tenant), named(r.Queue, allNames))
	}
	return err
}

// inspectGroupDeadLetters checks the request. The handler checks the queue of each dead letter.
func inspectGroupDeadLetters(s *scope, r *v1.GroupDeadLettersRequest) error {
	err := s.inTenant(access.Read, "dead-letters", r.Tenant, r.Queue)
	if (r.ErrorContains != "" || r.Group != "") && err == nil { // a match would reveal the text
		err = s.need(access.ReadPayloads, namedOrDefault(r.Tenant), named(r.Queue, allNames))
	}
	return err
}

type filterRequest interface {
	GetFilter() *v1.JobFilter
	GetDryRun() bool
}

// byFilter checks a task that changes all jobs or executions that match a filter.
func byFilter(kind string) func(*scope, filterRequest) error {
	return func(s *scope, r filterRequest) error {
		f := r.GetFilter()
		s.kind, s.tenant, s.skipAudit = kind, cmp.Or(f.GetTenant(), defaultName), r.GetDryRun()
		s.detail = fmt.Sprintf("queue=%s id_prefix=%s labels=%s", f.GetQueue(), f.GetIdPrefix(), f.GetLabel())
		return s.need(access.Operate, namedOrDefault(f.GetTenant()), named(f.GetQueue(), allNames))
	}
}
