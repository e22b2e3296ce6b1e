package reads

import (
	"cmp"
	"context"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/jobheader"
	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// definitionOf collects the parts of a summary except the payload. The row or the template is nil if it is no longer stored.
func definitionOf(jobID string, j *storagev1.Job, t *storagev1.Template) jobtitle.Definition {
	return jobtitle.Definition{
		ID: jobID, HasDerivedID: j.GetCreateKey() == jobid.KeyInID, OnceKey: cmp.Or(j.GetUniqueKey(), j.GetDebounceKey()),
		SequenceKey: cmp.Or(j.GetSequence(), t.GetSequence()).GetKey(), FairnessKey: cmp.Or(t.GetFairnessKey(), j.GetFairnessKey()),
		Queue: cmp.Or(t.GetQueue(), j.GetQueue()), ContentType: t.GetContentType(), ChildName: j.GetParent().GetName(),
		Handler: valueOf(t.GetHeaders(), jobheader.Handler), Origin: valueOf(j.GetLabels(), jobtitle.OriginLabel),
		Steps: jobtitle.StepNames(t.GetSteps()),
	}
}

func valueOf(pairs []*storagev1.KeyValue, key string) string {
	for _, pair := range pairs {
		if pair.Key == key {
			return pair.Value
		}
	}
	return ""
}

// readDefinition returns the definition in t, which is one of an execution's templates. j is its job's row, or nil.
func readDefinition(r rows.Reader, j *storagev1.Job, e *storagev1.Execution, t *storagev1.Template) jobtitle.Definition {
	d := definitionOf(e.JobId, j, t)
	d.ChildName = cmp.Or(d.ChildName, e.Parent.GetName())
	if d.IsCommand() {
		d.Payload, _ = rows.Payload(r, e.Tenant, e.JobId, e.Incarnation, t)
	}
	return d
}

// readDefinitions calls fn for each job, in any order. A definition can share memory with a large row, so fn should not keep it.
func readDefinitions(r rows.Reader, views []query.JobView, fn func(i int, d jobtitle.Definition)) {
	var fired []int // the template of a one-shot job that has fired is only in its execution
	var ids []string
	for i, v := range views {
		if v.Job.Template == nil && v.State != storagev1.JobState_JOB_STATE_DELETED {
			id := keys.Identity{
				Tenant: v.Tenant, JobID: v.JobID, Incarnation: v.Job.Incarnation,
				Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, NominalMS: v.Job.Schedule.GetAtMs(),
			}
			fired, ids = append(fired, i), append(ids, id.String())
			continue
		}
		d := definitionOf(v.JobID, v.Job, v.Job.Template)
		if d.IsCommand() {
			whole, _ := query.GetJob(r, v.Tenant, v.JobID)
			d.Payload = whole.Payload
		}
		fn(i, d)
	}
	query.FindAll(r, ids, func(k int, e *storagev1.Execution, _ []byte) {
		if i := fired[k]; e != nil {
			fn(i, readDefinition(r, views[i].Job, e, cmp.Or(e.UpdatedTemplate, e.Template)))
		} else {
			fn(i, definitionOf(views[i].JobID, views[i].Job, nil))
		}
	})
}

// summarizeJobs returns a summary for each job, which is nil unless p asks for it.
func summarizeJobs(r rows.Reader, views []query.JobView, p Paging) []*carillonv1.JobSummary {
	summaries := make([]*carillonv1.JobSummary, len(views))
	if p.WithSummary {
		readDefinitions(r, views, func(i int, d jobtitle.Definition) {
			if summaries[i] = jobtitle.Summarize(d); views[i].Job.Template == nil {
				views[i].Job.Queue = strings.Clone(d.Queue) // the queue of the execution decides who may read the summary
			}
		})
	}
	return summaries
}

// SummarizeJob returns the summary of a job from GetJob.
func SummarizeJob(v *query.JobView) *carillonv1.JobSummary {
	d := definitionOf(v.JobID, v.Job, v.Job.Template)
	d.Payload = v.Payload
	return jobtitle.Summarize(d)
}

func summarizeExecution(r rows.Reader, e *storagev1.Execution) *carillonv1.JobSummary {
	j := rows.ReadJob(r, e.Tenant, e.JobId)
	if j.GetIncarnation() != e.Incarnation {
		j = nil
	}
	d := readDefinition(r, j, e, e.Template)
	summary := jobtitle.Summarize(d)
	if e.Kind != storagev1.ExecutionKind_EXECUTION_KIND_STEP || jobtitle.Of(summary, "") != "" {
		return summary
	}
	if run, _, ok := query.Find(r, query.RunID(e)); ok { // only the run has the steps
		d.Steps = jobtitle.StepNames(run.Template.GetSteps())
	}
	return jobtitle.Summarize(d)
}

// SummarizeExecution returns the summary of an execution's job, with the task or command that the execution itself has.
func SummarizeExecution(ctx context.Context, s shard.Source, e *storagev1.Execution, stale bool) (*carillonv1.JobSummary, error) {
	return OfJob(ctx, s, keys.JobRef{Tenant: e.Tenant, JobID: e.JobId}, stale, func(r rows.Reader) (*carillonv1.JobSummary, error) {
		return summarizeExecution(r, e), nil
	})
}

// listedExecution is executionOf for a row of a list.
func listedExecution(r rows.Reader, e *storagev1.Execution, withPayload bool, p Paging) Execution {
	found := executionOf(r, e, nil, withPayload)
	if p.WithSummary {
		found.Summary = summarizeExecution(r, e)
	}
	return found
}

func summarizeFailure(r rows.Reader, f *carillonv1.Failure, e *storagev1.Execution) {
	f.JobSummary, f.ItemValue = summarizeExecution(r, e), ItemValue(e)
	f.TaskName = strings.Clone(rows.TaskNameOf(e).Name)
	if e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP {
		f.Step = strings.Clone(keys.ParseStep(e.Discriminator).Name)
	}
}

// SummarizeUpcoming adds the summaries to a page of runs. It skips a run that has been removed or has changed its queue meanwhile.
func SummarizeUpcoming(ctx context.Context, s shard.Source, runs []*carillonv1.UpcomingRun) error {
	jobs := map[int]keys.JobRef{}
	for i, run := range runs {
		jobs[i] = keys.JobRef{Tenant: run.Tenant, JobID: run.JobId}
	}
	_, err := ofJobs(ctx, s, jobs, func(r rows.Reader, indexes []int) {
		for _, i := range indexes {
			if run := runs[i]; run.Recurring {
				if v, ok := query.GetJob(r, run.Tenant, run.JobId); ok && v.Job.Template.GetQueue() == run.Queue {
					run.JobSummary = SummarizeJob(&v)
				}
			} else if e, _, ok := query.Find(r, run.ExecutionId); ok && e.Template.GetQueue() == run.Queue {
				run.JobSummary = summarizeExecution(r, e)
			}
		}
	})
	return err
}

// ItemValue returns the start of the payload of a fan-out's item, which is always in its row, or "" for any other execution.
func ItemValue(e *storagev1.Execution) string {
	if e.Kind != storagev1.ExecutionKind_EXECUTION_KIND_STEP || !keys.ParseStep(e.Discriminator).FansOut {
		return ""
	}
	return jobtitle.ItemValue(e.Template.GetPayload())
}
