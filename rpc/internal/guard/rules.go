package guard

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// Rule says who may make a call, and whether the call is audited. It is derived from the call's options in the proto files.
type Rule struct {
	Facts *callspec.Call
	// permission is needed for at least one tenant and queue. It is 0 if every authenticated caller may make the call.
	permission access.Permission
	// category is that of the call's audit record, or 0 if it has none.
	category access.Category
	scope    scopeCheck
	// IsReport marks heartbeats, completions and a worker's use of its journal. Their lease tokens authorize them, and exempt them from
	// rate limits.
	IsReport bool
	// IsVersionCheck marks GetClock. An SDK calls it before it sends a report to a new or restarted node, so it is exempt like a report.
	IsVersionCheck bool
}

var permissions = map[v1.CallFacts_Permission]access.Permission{
	v1.CallFacts_PERMISSION_NONE: 0, v1.CallFacts_PERMISSION_READ: access.Read, v1.CallFacts_PERMISSION_WRITE: access.Write,
	v1.CallFacts_PERMISSION_WORK: access.Work, v1.CallFacts_PERMISSION_OPERATE: access.Operate,
	v1.CallFacts_PERMISSION_ADMINISTER: access.Administer,
}

// NewRule fails if a method declares no facts, or a scope that does not fit its request.
func NewRule(method protoreflect.MethodDescriptor) (Rule, error) {
	facts, err := callspec.Of(method)
	if err != nil {
		return Rule{}, err
	}
	request, err := protoregistry.GlobalTypes.FindMessageByName(method.Input().FullName())
	if err != nil {
		return Rule{}, fmt.Errorf("find the request of %s: %w", method.FullName(), err)
	}
	permission, isKnown := permissions[facts.Permission]
	check, hasCheck := scopeChecks[facts.Scope]
	needsTenant := facts.Scope == v1.CallFacts_SCOPE_TENANT || facts.Scope == v1.CallFacts_SCOPE_WHOLE_TENANT
	if !isKnown || !hasCheck || !check.accepts(request.Zero().Interface()) || needsTenant && facts.Tenant == nil {
		return Rule{}, fmt.Errorf("%s with %s cannot be checked for %s", facts.Permission, facts.Scope, method.FullName())
	}
	if facts.Cancels && !findsChildren(facts.Scope, request.Zero().Interface()) {
		return Rule{}, fmt.Errorf("%s cancels, but %s does not find the children of its executions", method.FullName(), facts.Scope)
	}
	return Rule{
		Facts: facts, permission: permission, category: access.Category(facts.Audit), scope: check, IsVersionCheck: method.Name() == "GetClock",
		IsReport: facts.Scope == v1.CallFacts_SCOPE_LEASE && method.Name() != "ListItems", // it reads results, so the limits apply
	}, nil
}

// findsChildren reports whether the check of a scope calls needChildren for requests of this type.
func findsChildren(scope v1.CallFacts_Scope, req proto.Message) bool {
	_, hasFilter := req.(filterRequest)
	return scope == v1.CallFacts_SCOPE_EXECUTION || scope == v1.CallFacts_SCOPE_JOB_AND_EXECUTIONS ||
		scope == v1.CallFacts_SCOPE_DEAD_LETTERS || scope == v1.CallFacts_SCOPE_WHOLE_TENANT && hasFilter
}

// check authorizes a request, and describes it in s.
func (r Rule) check(s *scope, req proto.Message) error {
	s.kind, s.name = r.Facts.Kind, r.Facts.Name.In(req)
	s.isStale, s.maxStaleness = stalenessOf(req)
	if r.Facts.Cancels {
		s.cancels = anyExecution
	}
	describeRequest(s, req)
	d, where := demand{r.permission, r.Facts.Tenant.In(req), r.Facts.Queue.In(req)}, validate.WhereOf(req)
	if where != nil { // it replaces the request's other filters
		d.tenant, d.queue = where.Tenant, where.Queue
	}
	err := r.scope.run(s, d, req)
	if f := validate.FilterOf(req); err == nil && f.ExecutionFilter != nil {
		err = needFilter(s, r.permission, f.ExecutionFilter)
	}
	if err == nil {
		err = checkFurtherGrants(s, req)
	}
	if r.permission == 0 || s.principal.Allows(r.permission, access.Any, access.Any) {
		return err
	}
	return denied(s.principal, r.permission, "")
}

// demand is a call's permission, and the values of its tenant_field and queue_field.
type demand struct {
	permission    access.Permission
	tenant, queue string
}

// scopeCheck checks the tenants and queues that a request touches.
type scopeCheck struct {
	// accepts reports whether run can be given requests of this type.
	accepts func(proto.Message) bool
	run     func(*scope, demand, proto.Message) error
}

func checkOf[Req any](run func(*scope, demand, Req) error) scopeCheck {
	return scopeCheck{
		accepts: func(req proto.Message) bool { _, ok := req.(Req); return ok },
		run:     func(s *scope, d demand, req proto.Message) error { return run(s, d, req.(Req)) },
	}
}

type (
	idRequest  interface{ GetId() string }
	jobRequest interface {
		idRequest
		GetTenant() string
	}
)

// scopeChecks implements the scopes that options.proto describes.
var scopeChecks = map[v1.CallFacts_Scope]scopeCheck{
	v1.CallFacts_SCOPE_ITEMS: checkOf(func(*scope, demand, any) error { return nil }),
	v1.CallFacts_SCOPE_LEASE: checkOf(func(*scope, demand, any) error { return nil }),
	v1.CallFacts_SCOPE_VISIBLE: checkOf(func(s *scope, d demand, r any) error {
		if _, isNamed := r.(interface{ GetName() string }); !isNamed { // a named object, such as a consumer, belongs to no tenant
			s.tenant = d.tenant
		}
		return s.need(d.permission, named(d.tenant, anyName), named(d.queue, anyName))
	}),
	v1.CallFacts_SCOPE_TENANT: checkOf(func(s *scope, d demand, _ any) error { return s.inTenant(d.permission, s.kind, d.tenant, d.queue) }),
	v1.CallFacts_SCOPE_WHOLE_TENANT: checkOf(func(s *scope, d demand, _ any) error {
		s.tenant = namedOrDefault(d.tenant).name
		return s.need(d.permission, namedOrDefault(d.tenant), named(d.queue, allNames))
	}),
	v1.CallFacts_SCOPE_ONE_OR_ALL_TENANTS: checkOf(func(s *scope, d demand, r *v1.ListZoneChangesRequest) error {
		if r.AllTenants {
			return s.need(d.permission, allNames, allNames)
		}
		return cmp.Or(s.inTenant(d.permission, "jobs", r.Tenant, ""), s.need(d.permission, namedOrDefault(r.Tenant), allNames))
	}),
	v1.CallFacts_SCOPE_ALL: checkOf(func(s *scope, d demand, _ any) error {
		return s.need(d.permission, named(d.tenant, allNames), named(d.queue, allNames))
	}),
	v1.CallFacts_SCOPE_QUEUE: checkOf(func(s *scope, d demand, _ any) error { return s.need(d.permission, anyName, named(d.queue, allNames)) }),
	v1.CallFacts_SCOPE_NEW_JOB: checkOf(func(s *scope, _ demand, r *v1.CreateJobRequest) error {
		return s.newJob(r.Job.GetTenant(), r.Job)
	}),
	v1.CallFacts_SCOPE_JOB:          checkOf(func(s *scope, d demand, r jobRequest) error { return s.job(d.permission, r.GetTenant(), r.GetId()) }),
	v1.CallFacts_SCOPE_REPLACED_JOB: checkOf(func(s *scope, _ demand, r *v1.PutJobRequest) error { return inspectPutJob(s, r) }),
	v1.CallFacts_SCOPE_JOB_AND_EXECUTIONS: checkOf(func(s *scope, d demand, r jobRequest) error {
		if err := s.job(d.permission, r.GetTenant(), r.GetId()); err != nil {
			return err
		}
		return needExecutionQueues(s)
	}),
	v1.CallFacts_SCOPE_EXECUTION: checkOf(func(s *scope, d demand, r idRequest) (err error) {
		if d.permission == access.Read { // the response filter checks the queue
			_, err = s.execution(d.permission, "id", r.GetId())
		} else {
			_, err = s.executions(d.permission, "id", []string{r.GetId()})
		}
		return err
	}),
	v1.CallFacts_SCOPE_DEAD_LETTERS: checkOf(func(s *scope, _ demand, r validate.DeadLetterSelection) error {
		requeue, isRequeue := r.(*v1.RequeueDeadLettersRequest)
		if len(requeue.GetRepeatSteps()) > 0 || requeue.GetUseCurrentDefinition() { // a step that starts over loses its children
			s.cancels = isWorkflowRun
		}
		err := s.deadLetters(r, requeue.GetToQueue())
		if isRequeue {
			s.detail = describeRequeueChanges(requeue) + s.detail // first, because a long list of ids is truncated
		}
		return err
	}),
	v1.CallFacts_SCOPE_PAUSE_RULE: checkOf(func(s *scope, _ demand, r *v1.DeletePauseRuleRequest) error { return s.deletePauseRule(r.Id) }),
	v1.CallFacts_SCOPE_CLAIM: {
		accepts: func(req proto.Message) bool { _, ok := claimIn(req); return ok },
		run: func(s *scope, _ demand, req proto.Message) error {
			claim, _ := claimIn(req)
			return s.claim(claim.GetQueues())
		},
	},
}

// claimIn returns the claim that a request makes, and whether its type can make one.
func claimIn(req proto.Message) (claim *v1.ClaimRequest, ok bool) {
	if exchange, ok := req.(*v1.ExchangeRequest); ok {
		return exchange.GetClaim(), true
	}
	claim, ok = req.(*v1.ClaimRequest)
	return claim, ok
}

// checkFurtherGrants checks the requests that can reach beyond their scope: they reveal protected fields, or affect other queues.
func checkFurtherGrants(s *scope, req proto.Message) error {
	payloads := func(queue span) error { return s.need(access.ReadPayloads, namedOrDefault(s.tenant), queue) }
	switch r := req.(type) {
	case *v1.CreateJobRequest:
		readDebouncedSteps(s, r)
		return needDebouncedSteps(s, s.debounced[r.Job])
	case *v1.BatchCreateJobsRequest:
		readDebouncedSteps(s, r.Items...) // AdmitItem checks them
	case *v1.UpdateJobRequest:
		return inspectUpdateJob(s, r)
	case *v1.PutJobRequest, *v1.TriggerJobRequest, *v1.BackfillJobRequest, *v1.ResumeJobRequest:
		return needStoredSteps(s)
	case *v1.RequeueDeadLettersRequest:
		return cmp.Or(needAdoptedByID(s, r), needDeadSteps(s, r))
	case validate.DeadLetterSelection:
		return needDeadSteps(s, r)
	case filterRequest:
		return inspectFilterTask(s, r)
	case *v1.ExportShardRequest:
		return s.need(access.ReadPayloads, allNames, allNames) // rows cannot be redacted
	case *v1.ListJobsRequest:
		if r.ForExport {
			s.detail = fmt.Sprintf("queue=%s id_prefix=%s labels=%s", r.Queue, r.IdPrefix, r.Label)
			return payloads(named(r.Queue, anyName))
		}
	case *v1.ListExecutionsRequest:
		if r.Payloads {
			return payloads(named(validate.FilterOf(r).Queue, anyName))
		}
	}
	return nil
}
