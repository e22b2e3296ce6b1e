package guard

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// Creating a job is not audited, but a create with a debounce key can replace an existing job. Only the state machine knows whether it
// does, so there are two records: the intent, which names the keys, and afterwards one that names the jobs that were replaced.

// maxListedDebounces is how many keys or jobs an audit record lists. It counts all of them.
const maxListedDebounces = 32

// noteDebounces describes the creates that may replace a job through an operator's grant. Without any, the call is not audited.
func noteDebounces(s *scope, creates ...*v1.CreateJobRequest) {
	var keys []string
	for _, create := range creates {
		job := create.GetJob()
		if job.GetDebounceKey() == "" {
			continue
		}
		tenant, queue := cmp.Or(job.Tenant, limits.DefaultName), cmp.Or(job.Queue, limits.DefaultName)
		if s.principal.AllowsAsProducer(access.Write, tenant, queue) || !s.principal.Allows(access.Write, tenant, queue) {
			continue
		}
		if s.changed = append(s.changed, tenantQueue{tenant, queue}); len(keys) < maxListedDebounces {
			keys = append(keys, tenant+"/"+queue+"/"+idhash.TagOf(job.DebounceKey))
		}
	}
	if s.skipAudit = len(s.changed) == 0; !s.skipAudit {
		s.detail = fmt.Sprintf("debounced=%d keys=%s", len(s.changed), strings.Join(keys, ","))
	}
}

// recordReplacements records the jobs that an audited call has replaced. The call does not fail if that is impossible, because it has
// taken effect and its intent is stored.
func recordReplacements(ctx context.Context, c *Caller, res proto.Message) {
	jobs := replacedJobs(res)
	if len(jobs) == 0 {
		return
	}
	effect := c.action(access.CategoryChange)
	effect.Detail = fmt.Sprintf("replaced=%d jobs=%s", len(jobs), strings.Join(jobs[:min(len(jobs), maxListedDebounces)], ","))
	if effect.Target = "jobs"; len(jobs) == 1 {
		effect.Target = "job/" + jobs[0]
	}
	if err := c.recordEffect(context.WithoutCancel(ctx), effect); err != nil {
		c.guard.log.Warn("the jobs that a call replaced are missing from the audit log", slog.String("detail", effect.Detail),
			slog.String("request_id", c.call.RequestID), slog.Any("error", err))
	}
}

// replacedJobs returns the jobs that a response reports as replaced, as "tenant/id".
func replacedJobs(res proto.Message) (jobs []string) {
	switch res := res.(type) {
	case *v1.CreateJobResponse:
		if res.Outcome == v1.CreateOutcome_CREATE_OUTCOME_REPLACED {
			jobs = append(jobs, res.Tenant+"/"+res.Id)
		}
	case *v1.BatchCreateJobsResponse:
		for _, result := range res.Results {
			if r := result.GetReceipt(); r.GetOutcome() == v1.CreateOutcome_CREATE_OUTCOME_REPLACED {
				jobs = append(jobs, r.Tenant+"/"+r.Id)
			}
		}
	}
	return jobs
}
