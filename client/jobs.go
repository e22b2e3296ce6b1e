package client

import (
	"context"
	"iter"

	"github.com/carillon-scheduler/carillon/internal/api/paging"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// GetJob returns a job, including its payload unless Redacted is set. It returns
// [ErrNotFound] if the job does not exist or was deleted.
func (c *Client) GetJob(ctx context.Context, req *carillonv1.GetJobRequest) (*carillonv1.Job, error) {
	res, err := unary(ctx, c, standard, c.jobs.GetJob, req)
	return res.GetJob(), err
}

// ListJobs iterates over the jobs that match req, fetching pages as the loop needs
// them. If a page fails, the iterator yields the error and stops. A deadline on ctx
// covers the whole iteration; without one, the default timeout applies to each page.
func (c *Client) ListJobs(ctx context.Context, req *carillonv1.ListJobsRequest) iter.Seq2[*carillonv1.Job, error] {
	return paging.Items(paging.Pages(ctx, c.ListJobsPage, req), (*carillonv1.ListJobsResponse).GetJobs)
}

// ListJobsPage returns one page of [Client.ListJobs], which lets a caller limit the
// effort of a search. A page can be empty without being the last.
func (c *Client) ListJobsPage(ctx context.Context, req *carillonv1.ListJobsRequest) (*carillonv1.ListJobsResponse, error) {
	return unary(ctx, c, standard, c.jobs.ListJobs, req)
}

// UpdateJob changes the fields named in req and returns the job without its payload.
// It returns [ErrVersionConflict] if req.ExpectedVersion is set and is not the current
// version. If req has no idempotency key, a random one is stored in it.
func (c *Client) UpdateJob(ctx context.Context, req *carillonv1.UpdateJobRequest) (*carillonv1.Job, error) {
	req.IdempotencyKey = keyOr(req.GetIdempotencyKey())
	res, err := unary(ctx, c, standard, c.jobs.UpdateJob, req)
	return res.GetJob(), err
}

// PutJob creates a job or replaces its whole definition (an upsert). It changes
// nothing if the job already matches. It returns [ErrVersionConflict] if
// req.ExpectedVersion is set and is not the current version, or if req.MustNotExist is
// set and the job exists. If req has no idempotency key, a random one is stored in it.
func (c *Client) PutJob(ctx context.Context, req *carillonv1.PutJobRequest) (*carillonv1.PutJobResponse, error) {
	req.IdempotencyKey = keyOr(req.GetIdempotencyKey())
	return unary(ctx, c, standard, c.jobs.PutJob, req)
}

// PauseJob stops a job from firing and keeps its ready executions from being claimed.
// If req has no idempotency key, a random one is stored in it.
func (c *Client) PauseJob(ctx context.Context, req *carillonv1.PauseJobRequest) (*carillonv1.Job, error) {
	req.IdempotencyKey = keyOr(req.GetIdempotencyKey())
	res, err := unary(ctx, c, standard, c.jobs.PauseJob, req)
	return res.GetJob(), err
}

// ResumeJob resumes a paused job. If req has no idempotency key, a random one is
// stored in it.
func (c *Client) ResumeJob(ctx context.Context, req *carillonv1.ResumeJobRequest) (*carillonv1.Job, error) {
	req.IdempotencyKey = keyOr(req.GetIdempotencyKey())
	res, err := unary(ctx, c, standard, c.jobs.ResumeJob, req)
	return res.GetJob(), err
}

// PreviewResume reports what resuming a job now would do, without changing it.
func (c *Client) PreviewResume(
	ctx context.Context, req *carillonv1.PreviewResumeRequest,
) (*carillonv1.PreviewResumeResponse, error) {
	return unary(ctx, c, standard, c.jobs.PreviewResume, req)
}

// DeleteJob deletes a job, cancels its pending executions and asks workers to stop its
// running ones. It returns the job's tombstone. If req has no idempotency key, a
// random one is stored in it.
func (c *Client) DeleteJob(ctx context.Context, req *carillonv1.DeleteJobRequest) (*carillonv1.Job, error) {
	req.IdempotencyKey = keyOr(req.GetIdempotencyKey())
	res, err := unary(ctx, c, standard, c.jobs.DeleteJob, req)
	return res.GetJob(), err
}

// TriggerJob runs a job once now, outside its schedule, and returns the id of the new
// execution. If req has no idempotency key, a random one is stored in it.
func (c *Client) TriggerJob(ctx context.Context, req *carillonv1.TriggerJobRequest) (string, error) {
	req.IdempotencyKey = keyOr(req.GetIdempotencyKey())
	res, err := unary(ctx, c, standard, c.jobs.TriggerJob, req)
	return res.GetExecutionId(), err
}

// GetJobHistory iterates over the pages of a job's history, which records the outcome
// of its occurrences. It pages like [Client.ListJobs].
func (c *Client) GetJobHistory(
	ctx context.Context, req *carillonv1.GetJobHistoryRequest,
) iter.Seq2[*carillonv1.GetJobHistoryResponse, error] {
	return pages(ctx, c, standard, c.jobs.GetJobHistory, req)
}

// ListOccurrences iterates over pages of a job's scheduled times, each with its
// verdict: whether it ran, and if not, why. It pages like [Client.ListJobs].
func (c *Client) ListOccurrences(
	ctx context.Context, req *carillonv1.ListOccurrencesRequest,
) iter.Seq2[*carillonv1.ListOccurrencesResponse, error] {
	return pages(ctx, c, standard, c.jobs.ListOccurrences, req)
}

// BackfillJob runs past occurrences of a job and returns the progress of that task. It
// does not wait for occurrences that run one after another. If req has no backfill id,
// a random one is stored in it, so calling again with the same req is safe and returns
// the current progress.
func (c *Client) BackfillJob(ctx context.Context, req *carillonv1.BackfillJobRequest) (*carillonv1.Task, error) {
	req.BackfillId = keyOr(req.GetBackfillId())
	res, err := unary(ctx, c, task, c.jobs.BackfillJob, req)
	return res.GetTask(), err
}

// CancelBackfill stops a backfill from creating further executions. It is idempotent.
func (c *Client) CancelBackfill(ctx context.Context, req *carillonv1.CancelBackfillRequest) (*carillonv1.Task, error) {
	res, err := unary(ctx, c, standard, c.jobs.CancelBackfill, req)
	return res.GetTask(), err
}
