package jobs

import (
	"cmp"
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

func (s *Service) PutJob(ctx context.Context, req *carillonv1.PutJobRequest) (*carillonv1.PutJobResponse, error) {
	res, err := s.put(ctx, req)
	if req.IdempotencyKey != "" && propose.RefusedWith(err, result.AlreadyExists) {
		if former, ok := withFormerEnd(req); ok {
			return s.put(ctx, former) // the key has a record, so this gets the recorded result or the same conflict
		}
	}
	return res, err
}

func (s *Service) put(ctx context.Context, req *carillonv1.PutJobRequest) (*carillonv1.PutJobResponse, error) {
	now := s.Clock.NowMS()
	put, err := s.putOf(ctx, req, now)
	if err != nil {
		return nil, err
	}
	ref := validate.JobRef{Tenant: put.Job.Tenant, ID: put.Job.JobId}
	if req.Job.Schedule == nil {
		if err := s.checkMayRunNow(ctx, ref); err != nil {
			return nil, err
		}
	}
	if req.ValidateOnly {
		s.takeQuota(ctx, put.Job, quotaTimeout)(false)
		return s.planPut(ctx, ref, put, now)
	}
	if err := s.admitJob(put.Job); err != nil && !s.jobExists(ctx, ref) {
		return nil, err
	}
	oldQueue := s.queueBeforePut(ctx, ref, put.Job)
	done := s.takeQuota(ctx, put.Job, quotaTimeout)
	cmd := call.NewCommand(ctx)
	cmd.PutJob = put
	res, err := s.Shards.Propose(ctx, s.Shards.ShardOf(ref.Tenant, ref.ID), cmd)
	done(mayHaveCreated(result.Item{Duplicate: res.Put != storagev1.PutOutcome_PUT_OUTCOME_CREATED}, err))
	if refused := (*shard.Refused)(nil); errors.As(err, &refused) {
		return nil, &shard.Refused{Refusal: apierror.WithJobPrefix(refused.Refusal)}
	}
	if err != nil {
		return nil, err
	}
	job := jobOfResult(s.Eval.Calendar, ref, &res)
	// A one-shot job's row stays active when it fires. That the result has no template shows that it has fired.
	if job.State == carillonv1.JobState_JOB_STATE_ACTIVE && res.Job.Template == nil {
		job.State = carillonv1.JobState_JOB_STATE_EXHAUSTED
	}
	switch {
	case res.Put == storagev1.PutOutcome_PUT_OUTCOME_CREATED:
		s.warnIfKeyLimitInexact(ctx, put.Job)
	case res.Put == storagev1.PutOutcome_PUT_OUTCOME_CHANGED && !timetable.IsRecurring(job.Schedule):
		s.warnIfDead(ctx, ref, job)
	case res.Put == storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED && job.State == carillonv1.JobState_JOB_STATE_EXHAUSTED:
		s.warnIfFinished(ctx, ref)
	case res.Put == storagev1.PutOutcome_PUT_OUTCOME_CHANGED && timetable.IsRecurring(job.Schedule) && job.Queue != oldQueue:
		s.warnOfLeftBehind(ctx, ref)
	}
	return &carillonv1.PutJobResponse{Job: job, Outcome: putOutcomes[res.Put]}, nil
}

// checkMayRunNow refuses a put without a schedule if the job is scheduled for later. The schedule was then probably forgotten,
// and running the job early cannot be undone.
func (s *Service) checkMayRunNow(ctx context.Context, ref validate.JobRef) error {
	j, err := reads.LiveJobRow(ctx, s.Shards, ref.Key())
	if err != nil || j == nil {
		return err
	}
	// The margin lets a put be repeated at a node whose clock is slightly behind.
	const marginMS = 1000
	if at := j.Schedule.GetAtMs(); at == 0 || at > s.Clock.NowMS()+marginMS {
		return apierror.InvalidField("job.schedule", "is required, because the job is recurring or scheduled for later; give a delay of 0s to run a one-shot job now")
	}
	return nil
}

// queueBeforePut returns the queue of the recurring job that a put replaces, or "" if it is not known. A stale read is enough,
// because it only decides whether to search for executions that are left behind.
func (s *Service) queueBeforePut(ctx context.Context, ref validate.JobRef, c *storagev1.CreateJob) string {
	if c.Schedule.GetEvery() == nil && c.Schedule.GetCron() == nil {
		return ""
	}
	return inspect(ctx, s.Shards, ref, true, func(r rows.Reader) string { return rows.ReadJob(r, ref.Tenant, ref.ID).GetTemplate().GetQueue() })
}

// jobExists reports whether the job exists and is not deleted. It returns false if the read fails.
func (s *Service) jobExists(ctx context.Context, ref validate.JobRef) bool {
	j, err := reads.LiveJobRow(ctx, s.Shards, ref.Key())
	return err == nil && j != nil
}

// putOf validates and translates a put, with the horizon of its schedule.
func (s *Service) putOf(ctx context.Context, req *carillonv1.PutJobRequest, now int64) (*storagev1.PutJob, error) {
	done, err := s.Eval.Slots.TakeFor(ctx, req.GetJob().GetSchedule())
	if err != nil {
		return nil, err
	}
	defer done()
	var v validate.Violations
	job := parsePutSpec(&v, req)
	create := s.jobSpec(&v, job, now)
	v.Key("idempotency_key", req.IdempotencyKey)
	if req.MustNotExist && req.ExpectedVersion != 0 {
		v.Add("must_not_exist", "cannot be combined with expected_version")
	}
	ifNew := v.TakeIfNew()
	if err := v.Finish(ctx); err != nil {
		return nil, err
	}
	timetable.SetOffset(create.Schedule, create.JobId)
	put := &storagev1.PutJob{Job: create, MustNotExist: req.MustNotExist}
	former, safe := hashCreate(create, job.GetRetry())
	create.Hash = former
	put.Hash = propose.HashOf("put", put)
	create.OtherHash = safe
	if err := s.checkUnlessAccepted(ctx, create, ifNew, now); err != nil {
		return nil, err
	}
	if err := s.completeCreate(ctx, create, job.GetRetry()); err != nil {
		return nil, err
	}
	s.restoreZeroDelay(create, job)
	put.IdempotencyKey, put.ExpectedVersion = req.IdempotencyKey, req.ExpectedVersion
	create.Horizon, create.HorizonFromMs = timetable.HorizonOf(s.Eval.Calendar, create.Schedule, now)
	return put, nil
}

// planPut returns what a put would do, without changing anything.
func (s *Service) planPut(ctx context.Context, ref validate.JobRef, put *storagev1.PutJob, nowMS int64) (*carillonv1.PutJobResponse, error) {
	result, err := reads.OfJob(ctx, s.Shards, ref.Key(), false, func(r rows.Reader) (result.Result, error) { return query.PlanPut(r, put, nowMS), nil })
	switch {
	case err != nil:
		return nil, err
	case result.Refusal != nil:
		return nil, &shard.Refused{Refusal: apierror.WithJobPrefix(result.Refusal)}
	}
	job := jobOfResult(s.Eval.Calendar, ref, &result)
	job.Payload = put.Job.Template.Payload
	if result.Put == storagev1.PutOutcome_PUT_OUTCOME_CREATED && put.Job.Paused {
		job.State = carillonv1.JobState_JOB_STATE_PAUSED
	}
	return &carillonv1.PutJobResponse{Job: job, Outcome: putOutcomes[result.Put]}, nil
}

// parsePutSpec returns the job to put, with the id and tenant filled in from the request.
func parsePutSpec(v *validate.Violations, req *carillonv1.PutJobRequest) *carillonv1.JobSpec {
	v.Name("id", req.Id)
	v.OptionalName("tenant", req.Tenant)
	if req.Job == nil {
		return nil
	}
	if id := req.Job.Id; id != "" && id != req.Id {
		v.Add("job.id", "is %q; it must match the request's id %q", id, req.Id)
	}
	if tenant := req.Job.Tenant; tenant != "" && req.Tenant != "" && tenant != req.Tenant {
		v.Add("job.tenant", "is %q; it must match the request's tenant %q", tenant, req.Tenant)
	}
	job := proto.CloneOf(req.Job)
	job.Id, job.Tenant = req.Id, cmp.Or(req.Tenant, job.Tenant)
	return job
}

var putOutcomes = map[storagev1.PutOutcome]carillonv1.PutOutcome{
	storagev1.PutOutcome_PUT_OUTCOME_CREATED:   carillonv1.PutOutcome_PUT_OUTCOME_CREATED,
	storagev1.PutOutcome_PUT_OUTCOME_CHANGED:   carillonv1.PutOutcome_PUT_OUTCOME_CHANGED,
	storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED: carillonv1.PutOutcome_PUT_OUTCOME_UNCHANGED,
}
