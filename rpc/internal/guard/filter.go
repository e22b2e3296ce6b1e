package guard

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// RedactHeader, with the value "audited", asks for the redaction of the fields that would cause a payload-read record. It lets a
// dashboard poll without filling the audit log.
const RedactHeader = "Carillon-Redact"

// filter removes from one response what its caller may not see. Only in enforce mode is there any such thing.
type filter struct {
	caller *Caller
	// privileged counts the items whose protected fields go to an authenticated caller other than their producer.
	privileged int
	// redactPrivileged removes those fields instead, as RedactHeader does. The caller does not expect that, so the error
	// of a job's last run, which has no redacted field of its own, is reported in that of the job.
	redactPrivileged bool
}

// MayRead reports whether the caller may see something of a tenant and queue.
func (c *Caller) MayRead(tenant, queue string) bool {
	return c.Effective.Allows(access.Read, tenant, queue)
}

// response filters res in place. It returns an error if the caller may not see the response's one object, or if
// nobody has decided what a caller may see of this type of response.
func (f *filter) response(res proto.Message) error {
	c := f.caller
	switch res := res.(type) {
	case *carillonv1.GetJobResponse:
		f.job(res.Job)
		return c.requireRead(res.Job.Tenant, res.Job.Queue)
	case *carillonv1.GetExecutionResponse:
		f.execution(res.Execution)
		return c.requireRead(res.Execution.Tenant, res.Execution.Queue)
	case *carillonv1.GetExecutionLogsResponse:
		return f.logs(res)
	case *carillonv1.GetJournalResponse:
		return f.journal(res.Entries)
	case *carillonv1.ListStepsResponse:
		return f.steps(res)
	case *carillonv1.WaitJobResponse:
		if e := res.Execution; e != nil {
			f.execution(e)
			return c.requireRead(e.Tenant, e.Queue)
		}
	case *carillonv1.ExplainJobResponse: // the handler has left out other queues' executions and the details of hidden pause rules
		if len(res.Explanations) == 0 || res.Explanations[0].Reason != carillonv1.Reason_REASON_NO_LEADER {
			return c.requireRead(c.scope.tenant, res.Queue)
		}
	case *carillonv1.ClaimResponse: // a repeated claim id returns its leases, but the token's name may since have gone to another worker
		res.Leases = slices.DeleteFunc(res.Leases, func(l *carillonv1.Lease) bool { return !c.Effective.Allows(access.Work, access.All, l.Queue) })
	case *carillonv1.ExchangeResponse:
		if res.Claim != nil {
			return f.response(res.Claim)
		}
	case *carillonv1.ListUpcomingRunsResponse:
		res.Runs = Keep(res.Runs, f.upcoming)
	case *carillonv1.ListFailuresResponse:
		res.Failures = Keep(res.Failures, f.failure)
	case *carillonv1.GroupDeadLettersResponse: // the handler has left out what is hidden, but reading errors is also audited
		for _, g := range res.Groups {
			protected := g.LastError + g.ErrorType + g.ErrorLocation + strings.Join(g.Tasks, "")
			if _, isRedacted := f.run(g.LastExecutionId, &protected); isRedacted {
				g.Id, g.Pattern, g.LastError, g.ErrorType, g.ErrorLocation, g.Tasks, g.Redacted = "", "", "", "", "", nil, true
			}
		}
	case *carillonv1.ListWorkersResponse:
		f.workers(res)
	case *carillonv1.GetPauseRuleResponse:
		return c.requireRead(res.Rule.Tenant, access.Any)
	case *carillonv1.ListJobsResponse:
		res.Jobs = Keep(res.Jobs, f.job)
	case *carillonv1.ListExecutionsResponse:
		res.Executions = Keep(res.Executions, f.execution)
	case *carillonv1.GetJobHistoryResponse:
		res.Executions = Keep(res.Executions, f.execution)
		for _, e := range res.Executions {
			c.NoteQueue(e.Id, e.Queue)
		}
		res.LateAttempts = Keep(res.LateAttempts, func(late *carillonv1.LateAttempt) bool {
			hasError := late.Error != ""
			isVisible, isRedacted := f.run(late.ExecutionId, &late.Error)
			if isRedacted && hasError {
				for _, e := range res.Executions {
					e.Redacted = e.Redacted || e.Id == late.ExecutionId
				}
			}
			return isVisible
		})
	case *carillonv1.ListOccurrencesResponse:
		res.Occurrences = Keep(res.Occurrences, func(o *carillonv1.Occurrence) bool {
			if o.ExecutionId == "" {
				return true
			}
			hasError := o.Error != ""
			isVisible, isRedacted := f.run(o.ExecutionId, &o.Error)
			o.Redacted = isRedacted && hasError
			return isVisible
		})
	case *carillonv1.GetQueueResponse:
		f.queue(res.Queue)
	case *carillonv1.ListQueuesResponse:
		for _, q := range res.Queues {
			f.queue(q)
		}
	case *carillonv1.GetTenantResponse:
		f.tenant(res.Tenant)
	case *carillonv1.ListTenantsResponse:
		for _, t := range res.Tenants {
			f.tenant(t)
		}
	case *carillonv1.UpdateJobResponse, *carillonv1.PutJobResponse, *carillonv1.PauseJobResponse, *carillonv1.ResumeJobResponse,
		*carillonv1.DeleteJobResponse: // the change has been made, so the call must not fail
		if job := res.(interface{ GetJob() *carillonv1.Job }).GetJob(); job != nil && !f.job(job) {
			*job = carillonv1.Job{Id: job.Id, Tenant: job.Tenant, Version: job.Version, State: job.State, Redacted: true}
		}
	case *carillonv1.CancelExecutionResponse, *carillonv1.RetryExecutionResponse: // likewise
		if e := res.(interface{ GetExecution() *carillonv1.Execution }).GetExecution(); e != nil && !f.execution(e) {
			*e = carillonv1.Execution{Id: e.Id, Redacted: true}
		}
	default:
		if !needsNoFilter(res) {
			return fmt.Errorf("%T has no response filter", res)
		}
	}
	return nil
}

// requireRead denies a call for one object that lies outside the caller's grants. An empty tenant or queue stands for all.
func (c *Caller) requireRead(tenant, queue string) error {
	if c.Mode == access.Off || c.Principal == nil || c.Principal.Allows(access.Read, cmp.Or(tenant, access.All), cmp.Or(queue, access.All)) {
		return nil
	}
	return c.deny(denied(c.Principal, access.Read, " for the tenant and queue of this object"))
}

// NoteQueue records the queue of an execution that the response mentions without its queue. It can differ from the job's queue.
func (c *Caller) NoteQueue(executionID, queue string) {
	if c.queues == nil {
		c.queues = map[string]string{}
	}
	c.queues[executionID] = queue
}

// run redacts the error text in a summary of one of the job's executions. An unknown queue needs a grant for all queues.
func (f *filter) run(executionID string, errorText *string) (isVisible, isRedacted bool) {
	tenant, queue := f.caller.scope.tenant, cmp.Or(f.caller.queues[executionID], access.All)
	if !f.caller.MayRead(tenant, queue) {
		return false, false
	}
	if isRedacted = f.hides(tenant, queue, *errorText != ""); isRedacted {
		*errorText = ""
	}
	return true, isRedacted
}

// Keep returns the visible items in a new slice.
func Keep[T any](items []T, isVisible func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(items), func(item T) bool { return !isVisible(item) })
}

// hides reports whether an item's protected fields must be removed. hasContent says whether it has any.
func (f *filter) hides(tenant, queue string, hasContent bool) bool {
	return f.hidesOn(tenant, queue, hasContent, redactAudited, redactExceptSummary)
}

// hidesOn is hides for fields that the given values of RedactHeader apply to.
func (f *filter) hidesOn(tenant, queue string, hasContent bool, headerValues ...string) bool {
	c := f.caller
	if !c.Effective.Allows(access.ReadPayloads, tenant, queue) {
		return true
	}
	if !hasContent || c.Principal == nil {
		return false
	}
	if c.Mode == access.Report && !c.Principal.Allows(access.ReadPayloads, tenant, queue) {
		_ = c.deny(denied(c.Principal, access.ReadPayloads, "")) // enforce would redact this, which the operator should know first
	}
	if c.Principal.AllowsAsProducer(access.ReadPayloads, tenant, queue) {
		return false
	}
	if f.redactPrivileged || slices.Contains(headerValues, c.request.Header.Get(RedactHeader)) {
		return true
	}
	f.privileged++
	return false
}

// job redacts a job, and reports whether the caller may see it at all.
func (f *filter) job(j *carillonv1.Job) bool {
	queue := cmp.Or(j.Queue, access.All)
	if !f.caller.MayRead(j.Tenant, queue) {
		return false
	}
	f.summary(j.Tenant, queue, j.Summary)
	hasContent := func(s *carillonv1.Step) bool { return s.Payload != nil || len(s.Headers) > 0 }
	isHidden := f.hides(j.Tenant, queue, len(j.Payload)+len(j.PayloadRef)+len(j.Headers) > 0 || slices.ContainsFunc(j.Steps, hasContent))
	if isHidden {
		j.Payload, j.PayloadRef, j.Headers, j.Redacted = nil, "", nil, true
	}
	for _, s := range j.Steps {
		if isHidden || hasContent(s) && cmp.Or(s.Queue, queue) != queue && f.hides(j.Tenant, s.Queue, true) {
			s.Payload, s.Headers, j.Redacted = nil, nil, true
		}
	}
	if last := j.LastRun; last.GetExecutionId() != "" {
		if isVisible, isRedacted := f.run(last.ExecutionId, &last.Error); !isVisible {
			j.LastRun = nil
		} else if isRedacted && f.redactPrivileged {
			j.Redacted = true
		}
	}
	return true
}

// execution redacts an execution, and reports whether the caller may see it at all.
func (f *filter) execution(e *carillonv1.Execution) bool {
	queue := cmp.Or(e.Queue, access.All)
	if !f.caller.MayRead(e.Tenant, queue) {
		return false
	}
	f.summaryAndTask(e.Tenant, queue, e.JobSummary, &e.TaskName)
	hasError := e.Error != "" || slices.ContainsFunc(e.Attempts, func(a *carillonv1.Attempt) bool {
		return a.Error != "" || a.ErrorType != "" || a.ErrorLocation != ""
	})
	hasContent := hasError || len(e.Payload)+len(e.Progress)+len(e.Result)+len(e.ItemValue) > 0
	if hasContent && f.hides(e.Tenant, queue, true) {
		e.Payload, e.Progress, e.Result, e.Error, e.ItemValue, e.Redacted = nil, nil, nil, "", "", true
		e.ErrorType, e.ErrorLocation = "", ""
		for _, attempt := range e.Attempts {
			attempt.Error, attempt.ErrorType, attempt.ErrorLocation = "", "", ""
		}
	}
	return true
}

// steps shows the progress of every step to whoever may read the run. A step's executions and error belong to its own queue.
func (f *filter) steps(res *carillonv1.ListStepsResponse) error {
	run := res.Run
	f.execution(run)
	res.Executions = Keep(res.Executions, f.execution)
	for _, s := range res.Steps {
		if !f.caller.MayRead(run.Tenant, s.Queue) {
			s.ExecutionId, s.Error = "", ""
		} else if s.Error != "" && f.hides(run.Tenant, s.Queue, true) {
			s.Error, run.Redacted = "", true
		}
	}
	return f.caller.requireRead(run.Tenant, run.Queue)
}

// logs denies the call to a caller who may not read payloads, since nothing else would be left of the response.
func (f *filter) logs(res *carillonv1.GetExecutionLogsResponse) error {
	c, queue := f.caller, cmp.Or(res.Queue, access.All)
	if err := c.requireRead(res.Tenant, queue); err != nil {
		return err
	}
	if !c.Effective.Allows(access.ReadPayloads, res.Tenant, queue) {
		return c.deny(denied(c.Effective, access.ReadPayloads, " for the tenant and queue of this execution"))
	}
	if f.hides(res.Tenant, queue, len(res.Lines) > 0) {
		res.Lines, res.Cursor, res.Redacted = nil, "", true
	}
	return nil
}

// failure redacts a failure, and reports whether the caller may see it at all.
func (f *filter) failure(failure *carillonv1.Failure) bool {
	queue := cmp.Or(failure.Queue, access.All)
	if !f.caller.MayRead(failure.Tenant, queue) {
		return false
	}
	f.summaryAndTask(failure.Tenant, queue, failure.JobSummary, &failure.TaskName)
	if cmp.Or(failure.Error, failure.ErrorType, failure.ErrorLocation, failure.ItemValue) != "" && f.hides(failure.Tenant, queue, true) {
		failure.Error, failure.ErrorType, failure.ErrorLocation, failure.ItemValue, failure.Redacted = "", "", "", "", true
	}
	return true
}

// workers removes the names of nodes for a caller with limited grants. The handler has left out the queues that it may not see.
func (f *filter) workers(res *carillonv1.ListWorkersResponse) {
	if f.caller.MayRead(access.All, access.All) {
		return
	}
	for _, w := range res.Workers {
		w.Node = ""
	}
	res.Incomplete, res.UnreachableNodes = res.Incomplete || len(res.UnreachableNodes) > 0, nil
}

// queue removes the backlog, which counts the jobs of every tenant.
func (f *filter) queue(q *carillonv1.Queue) {
	if !f.caller.MayRead(access.All, q.Name) {
		q.Backlog = nil
	}
}

// tenant removes the usage, which counts the jobs in every queue.
func (f *filter) tenant(t *carillonv1.Tenant) {
	if !f.caller.MayRead(t.Name, access.All) {
		t.Usage = nil
	}
}
