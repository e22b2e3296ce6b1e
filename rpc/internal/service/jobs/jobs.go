package jobs

import (
	"context"
	"errors"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

func (s *Service) GetJob(ctx context.Context, req *carillonv1.GetJobRequest) (*carillonv1.GetJobResponse, error) {
	var v validate.Violations
	ref := v.Job(req.Id, req.Tenant)
	if err := v.Err(); err != nil {
		return nil, err
	}
	found, err := reads.GetJob(ctx, s.Shards, ref.Key(), req.Stale)
	if err != nil {
		return nil, err
	}
	if req.WithSummary {
		found.Summary = reads.SummarizeJob(found.View)
	}
	job := s.showJob(found).sendTo(guard.CallerOf(ctx))
	job.Payload = found.View.Payload
	timetable.ShowTimes(s.Eval.Calendar, job, found.View.Job)
	return &carillonv1.GetJobResponse{Job: job}, nil
}

// jobUpdate is an update in API form whose mask has been resolved.
type jobUpdate struct {
	ref validate.JobRef
	validate.Update
	patch           *carillonv1.JobPatch
	key             string
	expectedVersion uint64
	// hash identifies the request. If it is nil, the hash of the translated update does.
	hash []byte
}

func (s *Service) UpdateJob(ctx context.Context, req *carillonv1.UpdateJobRequest) (*carillonv1.UpdateJobResponse, error) {
	var v validate.Violations
	u := jobUpdate{ref: v.Job(req.Id, req.Tenant), patch: req.Job, key: req.IdempotencyKey, expectedVersion: req.ExpectedVersion}
	v.Key("idempotency_key", req.IdempotencyKey)
	if req.Job == nil {
		v.Add("job", "is required")
		return nil, v.Err()
	}
	if u.Update = v.Mask("job", req.UpdateMask, req.Job.ProtoReflect()); len(v.List) > 0 {
		if len(u.Paths) == 0 {
			// Report the faults in the values too.
			_, err := s.updateOf(ctx, &v, &u)
			return nil, err
		}
		return nil, v.Err()
	}
	var job *carillonv1.Job
	var err error
	if len(u.Paths) > 0 {
		job, err = s.updateNested(ctx, u)
	} else {
		job, err = s.applyUpdate(ctx, &u)
	}
	if err != nil && u.key != "" {
		if first := s.formerResult(ctx, u); first != nil {
			job, err = first, nil
		}
	}
	if err != nil {
		return nil, err
	}
	mayConflict := slices.ContainsFunc(u.Fields, func(f string) bool { return f == "at_most_once" || f == "retry" || f == "steps" })
	if text := overriddenRetry(job.AtMostOnce, job.OwnRetry, job.Steps); text != "" && mayConflict {
		call.Warn(ctx, "retry_unused", "%s", text)
	}
	s.warnIfDead(ctx, u.ref, job)
	if slices.Contains(u.Fields, "queue") && timetable.IsRecurring(job.Schedule) {
		s.warnOfLeftBehind(ctx, u.ref)
	}
	return &carillonv1.UpdateJobResponse{Job: job}, nil
}

// applyUpdate validates and proposes an update that replaces each of its fields as a whole.
func (s *Service) applyUpdate(ctx context.Context, u *jobUpdate) (job *carillonv1.Job, err error) {
	update, err := s.updateOf(ctx, &validate.Violations{}, u)
	if err != nil {
		return nil, err
	}
	if err := s.checkUpdatedWorkflow(ctx, update, u.key); err != nil {
		return nil, err
	}
	err = s.withPayload(ctx, update, func(update *storagev1.UpdateJob) (err error) {
		job, err = s.proposeUpdate(ctx, u.ref, update, "update", u.key)
		return err
	})
	if refused := (*shard.Refused)(nil); errors.As(err, &refused) {
		return nil, &shard.Refused{Refusal: apierror.WithJobPrefix(refused.Refusal)}
	}
	return job, err
}

// updateOf validates and translates an update, with the horizon of its schedule.
func (s *Service) updateOf(ctx context.Context, v *validate.Violations, u *jobUpdate) (*storagev1.UpdateJob, error) {
	done, err := s.Eval.Slots.TakeFor(ctx, u.patch.Schedule)
	if err != nil {
		return nil, err
	}
	defer done()
	update := s.patch(v, u.patch, u.Fields)
	if err := v.Finish(ctx); err != nil {
		return nil, err
	}
	update.ExpectedVersion = u.expectedVersion
	update.Tenant, update.JobId = u.ref.Tenant, u.ref.ID
	if update.Schedule != nil {
		timetable.SetOffset(update.Schedule, u.ref.ID)
	}
	if update.Hash = u.hash; u.hash == nil {
		update.Hash = propose.HashUpdate(update)
	}
	if err := s.completeTemplate(ctx, u.ref, update.Template, u.patch.Retry, update.Fields...); err != nil {
		return nil, err
	}
	now := s.Clock.NowMS()
	if err := s.Eval.CheckFrequency(update.Schedule, now); err != nil {
		return nil, err
	}
	update.Horizon, update.HorizonFromMs = timetable.HorizonOf(s.Eval.Calendar, update.Schedule, now)
	return update, nil
}

func (s *Service) PauseJob(ctx context.Context, req *carillonv1.PauseJobRequest) (*carillonv1.PauseJobResponse, error) {
	var v validate.Violations
	ref := v.Job(req.Id, req.Tenant)
	v.Key("idempotency_key", req.IdempotencyKey)
	v.Text("reason", req.Reason, limits.MaxReasonBytes)
	v.Text("paused_by", req.PausedBy, limits.MaxByBytes)
	pause := &storagev1.Pause{
		// The state machine checks whether until is in the past, so that a retry after the pause has ended still gets the
		// original result.
		By: req.PausedBy, UntilMs: v.Instant("until", req.Until, s.Clock.NowMS()),
		Resume: storagev1.CatchUp(req.ResumeRule),
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	update := &storagev1.UpdateJob{
		Fields: []string{"state", "pause_reason", "pause"}, State: storagev1.JobState_JOB_STATE_PAUSED,
		PauseReason: req.Reason, Pause: pause, ExpectedVersion: req.ExpectedVersion,
	}
	job, err := s.proposeUpdate(ctx, ref, update, "pause", req.IdempotencyKey)
	if err != nil {
		return nil, err
	}
	return &carillonv1.PauseJobResponse{Job: job}, nil
}

func (s *Service) ResumeJob(ctx context.Context, req *carillonv1.ResumeJobRequest) (*carillonv1.ResumeJobResponse, error) {
	var v validate.Violations
	ref := v.Job(req.Id, req.Tenant)
	v.Key("idempotency_key", req.IdempotencyKey)
	rule := storagev1.CatchUp(req.ResumeRule)
	if err := v.Err(); err != nil {
		return nil, err
	}
	update := &storagev1.UpdateJob{
		Fields: []string{"state"}, State: storagev1.JobState_JOB_STATE_ACTIVE, ExpectedVersion: req.ExpectedVersion,
	}
	if rule != storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
		update.Fields, update.Pause = append(update.Fields, "pause"), &storagev1.Pause{Resume: rule}
	}
	// Read the other pauses first, so that a failed read cannot turn an accepted resume into an error.
	stopped, err := reads.StoppedBy(ctx, s.Shards, ref.Key())
	if err != nil {
		return nil, err
	}
	job, err := s.proposeUpdate(ctx, ref, update, "resume", req.IdempotencyKey)
	if err != nil {
		return nil, err
	}
	job.StoppedBy = stopped
	return &carillonv1.ResumeJobResponse{Job: job}, nil
}

// recordKeyOf prefixes an idempotency key with the method, because update, pause and resume are all the same command to the
// state machine.
func recordKeyOf(method, key string) string {
	if key == "" {
		return ""
	}
	return method + ":" + key
}

// proposeUpdate sets an update's hash and idempotency key and proposes it.
func (s *Service) proposeUpdate(
	ctx context.Context, ref validate.JobRef, update *storagev1.UpdateJob, method, key string,
) (*carillonv1.Job, error) {
	update.Tenant, update.JobId = ref.Tenant, ref.ID
	if update.Hash == nil {
		update.Hash = propose.HashUpdate(update)
	}
	update.IdempotencyKey = recordKeyOf(method, key)
	cmd := call.NewCommand(ctx)
	cmd.UpdateJob = update
	result, err := s.Shards.Propose(ctx, s.Shards.ShardOf(ref.Tenant, ref.ID), cmd)
	if err != nil {
		return nil, err
	}
	return jobOfResult(s.Eval.Calendar, ref, &result), nil
}

func (s *Service) DeleteJob(ctx context.Context, req *carillonv1.DeleteJobRequest) (*carillonv1.DeleteJobResponse, error) {
	var v validate.Violations
	ref := v.Job(req.Id, req.Tenant)
	v.Key("idempotency_key", req.IdempotencyKey)
	if err := v.Err(); err != nil {
		return nil, err
	}
	if req.Incarnation != 0 {
		if err := s.Level.RequireLevel(ctx, bound.SafeDefaultsLevel, "incarnation"); err != nil {
			return nil, err
		}
	}
	shard := s.Shards.ShardOf(ref.Tenant, ref.ID)
	remove := &storagev1.DeleteJob{
		Tenant: ref.Tenant, JobId: ref.ID, IdempotencyKey: req.IdempotencyKey, ExpectedVersion: req.ExpectedVersion,
		Incarnation: req.Incarnation,
	}
	remove.Hash = propose.HashOf("delete", &storagev1.DeleteJob{Tenant: ref.Tenant, JobId: ref.ID})
	var result result.Result
	err := propose.RetryIfMoved(func() error {
		// Executions beyond the limit are cancelled lazily, when they are next touched and the job's tombstone is found.
		hints, err := reads.LiveExecutionKeys(ctx, s.Shards, ref.Key(), bound.MaxBatch)
		if err != nil {
			return err
		}
		cmd := call.NewCommand(ctx)
		cmd.DeleteJob = remove.CloneVT()
		cmd.DeleteJob.Hints = hints
		result, err = s.Shards.Propose(ctx, shard, cmd)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &carillonv1.DeleteJobResponse{Job: jobOfResult(s.Eval.Calendar, ref, &result)}, nil
}

func (s *Service) TriggerJob(ctx context.Context, req *carillonv1.TriggerJobRequest) (*carillonv1.TriggerJobResponse, error) {
	var v validate.Violations
	ref := v.Job(req.Id, req.Tenant)
	v.Key("idempotency_key", req.IdempotencyKey)
	if err := v.Err(); err != nil {
		return nil, err
	}
	trigger := &storagev1.TriggerJob{Tenant: ref.Tenant, JobId: ref.ID, Discriminator: propose.DiscriminatorFromKey(req.IdempotencyKey)}
	if trigger.Discriminator == "" {
		trigger.Discriminator = propose.NewID()
	}
	trigger.Hash = propose.HashOf("trigger", trigger)
	shard := s.Shards.ShardOf(ref.Tenant, ref.ID)
	if err := s.Admitter.Admit(shard, "", limits.TriggerPriority); err != nil {
		return nil, err
	}
	if err := s.checkNotWaiting(ctx, ref, trigger.Discriminator); err != nil {
		return nil, err
	}
	var done func(made bool)
	trigger.OverQuota, done = s.Admitter.TakeQuota(ctx, quotaTimeout, shard, ref.Tenant, rows.Usage{ReadyExecutions: 1})
	cmd := call.NewCommand(ctx)
	cmd.TriggerJob = trigger
	res, err := s.Shards.Propose(ctx, shard, cmd)
	isRetry := len(res.Items) > 0 && res.Items[0].Duplicate
	done(mayHaveCreated(result.Item{Duplicate: isRetry}, err))
	if err != nil {
		return nil, err
	}
	if !isRetry || !s.hasEnded(ctx, ref, res.ExecutionID) {
		s.warnOfTrigger(ctx, ref, res.ExecutionID)
	}
	return &carillonv1.TriggerJobResponse{ExecutionId: res.ExecutionID}, nil
}

// checkNotWaiting refuses to trigger a one-shot job that has yet to fire, because it would run twice. A trigger that was accepted earlier
// still gets its result.
func (s *Service) checkNotWaiting(ctx context.Context, ref validate.JobRef, discriminator string) error {
	isWaiting, err := reads.OfJob(ctx, s.Shards, ref.Key(), false, func(r rows.Reader) (bool, error) {
		return query.TriggerRunsTwice(r, ref.Tenant, ref.ID, discriminator), nil
	})
	if err != nil || !isWaiting {
		return err
	}
	const message = "the one-shot job has not run yet, so a trigger " +
		"would run it twice; to run it early, update its schedule (jobs update ID --in 0s), and resume it if it is paused"
	return &shard.Refused{Refusal: &result.Refusal{Code: result.FailedPrecondition, Message: message}}
}
