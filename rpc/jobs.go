package rpc

import (
	"context"
	"errors"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/query"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// jobRef names a job.
type jobRef struct{ tenant, id string }

// job checks a job's id and tenant.
func (v *violations) job(id, tenant string) jobRef {
	v.name("id", id)
	v.optionalName("tenant", tenant)
	if tenant == "" {
		tenant = defaultName
	}
	return jobRef{tenant: tenant, id: id}
}

func (r jobRef) key() fsm.JobRef { return fsm.JobRef{Tenant: r.tenant, JobID: r.id} }

func (s *jobService) getJob(ctx context.Context, req *carillonv1.GetJobRequest) (*carillonv1.GetJobResponse, error) {
	var v violations
	ref := v.job(req.Id, req.Tenant)
	if err := v.err(); err != nil {
		return nil, err
	}
	found, err := query.GetJob(ctx, s.shards, ref.key(), req.Stale)
	if err != nil {
		return nil, err
	}
	job := s.showJob(found).sendTo(callerOf(ctx))
	job.Payload = found.View.Payload
	showTimes(s.eval.calendar, job, found.View.Job)
	return &carillonv1.GetJobResponse{Job: job}, nil
}

// jobUpdate is an update in API form whose mask has been resolved.
type jobUpdate struct {
	ref jobRef
	// fields are the top-level fields of patch that the update changes.
	fields          []string
	patch           *carillonv1.JobPatch
	key             string
	expectedVersion uint64
	// hash identifies the request. If it is nil, the hash of the translated update does.
	hash []byte
}

func (s *jobService) updateJob(ctx context.Context, req *carillonv1.UpdateJobRequest) (*carillonv1.UpdateJobResponse, error) {
	var v violations
	u := &nestedUpdate{jobUpdate: jobUpdate{
		ref: v.job(req.Id, req.Tenant), patch: req.Job, key: req.IdempotencyKey, expectedVersion: req.ExpectedVersion,
	}}
	v.key("idempotency_key", req.IdempotencyKey)
	if req.Job == nil {
		v.add("job", "is required")
		return nil, v.err()
	}
	if u.fields, u.paths = v.nestedMask("job", req.UpdateMask, req.Job.ProtoReflect()); len(v.list) > 0 {
		if len(u.paths) == 0 {
			// Report the faults in the values too.
			_, err := s.updateOf(ctx, &v, &u.jobUpdate)
			return nil, err
		}
		return nil, v.err()
	}
	var before, job *carillonv1.Job
	if u.mayReset() {
		before = inspect(ctx, s.shards, u.ref, false, func(r fsm.Reader) *carillonv1.Job { return readLiveJob(r, u.ref) })
	}
	var err error
	if len(u.paths) > 0 {
		job, err = s.updateNested(ctx, u)
	} else {
		job, err = s.applyUpdate(ctx, &u.jobUpdate)
	}
	if err != nil {
		return nil, err
	}
	warnOfResets(ctx, u.wholeValues(), before, job)
	if slices.Contains(u.fields, "queue") && isRecurring(job.Schedule) {
		s.warnOfLeftBehind(ctx, u.ref)
	}
	return &carillonv1.UpdateJobResponse{Job: job}, nil
}

// applyUpdate validates and proposes an update that replaces each of its fields as a whole.
func (s *jobService) applyUpdate(ctx context.Context, u *jobUpdate) (job *carillonv1.Job, err error) {
	update, err := s.updateOf(ctx, &violations{}, u)
	if err != nil {
		return nil, err
	}
	if err := s.level.requireForUpdate(ctx, update); err != nil {
		return nil, err
	}
	err = s.withPayload(ctx, update, func(update *storagev1.UpdateJob) (err error) {
		job, err = s.proposeUpdate(ctx, u.ref, update, "update", u.key)
		return err
	})
	if refused := (*shard.Refused)(nil); errors.As(err, &refused) {
		return nil, &shard.Refused{Refusal: withJobPrefix(refused.Refusal)}
	}
	return job, err
}

// updateOf validates and translates an update, with the horizon of its schedule.
func (s *jobService) updateOf(ctx context.Context, v *violations, u *jobUpdate) (*storagev1.UpdateJob, error) {
	done, err := s.eval.slots.takeFor(ctx, u.patch.Schedule)
	if err != nil {
		return nil, err
	}
	defer done()
	update := s.patch(v, u.patch, u.fields)
	if err := v.finish(ctx); err != nil {
		return nil, err
	}
	update.ExpectedVersion = u.expectedVersion
	update.Tenant, update.JobId = u.ref.tenant, u.ref.id
	if update.Schedule != nil {
		setOffset(update.Schedule, u.ref.id)
	}
	if update.Hash = u.hash; u.hash == nil {
		update.Hash = hashUpdate(update)
	}
	raiseDefaultMaxDelay(update.Template, u.patch.Retry)
	now := s.clock.NowMS()
	if err := s.eval.checkFrequency(update.Schedule, now); err != nil {
		return nil, err
	}
	update.Horizon, update.HorizonFromMs = horizonOf(s.eval.calendar, update.Schedule, now)
	return update, nil
}

func (s *jobService) pauseJob(ctx context.Context, req *carillonv1.PauseJobRequest) (*carillonv1.PauseJobResponse, error) {
	var v violations
	ref := v.job(req.Id, req.Tenant)
	v.key("idempotency_key", req.IdempotencyKey)
	v.text("reason", req.Reason, maxReasonBytes)
	v.text("paused_by", req.PausedBy, maxByBytes)
	pause := &storagev1.Pause{
		// The state machine checks whether until is in the past, so that a retry after the pause has ended still gets the
		// original result.
		By: req.PausedBy, UntilMs: v.instant("until", req.Until, s.clock.NowMS()),
		Resume: v.resumeRule("resume_rule", req.ResumeRule),
	}
	if err := v.err(); err != nil {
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

func (s *jobService) resumeJob(ctx context.Context, req *carillonv1.ResumeJobRequest) (*carillonv1.ResumeJobResponse, error) {
	var v violations
	ref := v.job(req.Id, req.Tenant)
	v.key("idempotency_key", req.IdempotencyKey)
	rule := v.resumeRule("resume_rule", req.ResumeRule)
	if err := v.err(); err != nil {
		return nil, err
	}
	update := &storagev1.UpdateJob{
		Fields: []string{"state"}, State: storagev1.JobState_JOB_STATE_ACTIVE, ExpectedVersion: req.ExpectedVersion,
	}
	if rule != storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
		update.Fields, update.Pause = append(update.Fields, "pause"), &storagev1.Pause{Resume: rule}
	}
	// Read the other pauses first, so that a failed read cannot turn an accepted resume into an error.
	stopped, err := query.StoppedBy(ctx, s.shards, ref.key())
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
func (s *jobService) proposeUpdate(
	ctx context.Context, ref jobRef, update *storagev1.UpdateJob, method, key string,
) (*carillonv1.Job, error) {
	update.Tenant, update.JobId = ref.tenant, ref.id
	if update.Hash == nil {
		update.Hash = hashUpdate(update)
	}
	update.IdempotencyKey = recordKeyOf(method, key)
	cmd := newCommand(ctx)
	cmd.UpdateJob = update
	result, err := s.shards.propose(ctx, s.shards.ShardOf(ref.tenant, ref.id), cmd)
	if err != nil {
		return nil, err
	}
	return jobOfResult(s.eval.calendar, ref, &result), nil
}

func (s *jobService) deleteJob(ctx context.Context, req *carillonv1.DeleteJobRequest) (*carillonv1.DeleteJobResponse, error) {
	var v violations
	ref := v.job(req.Id, req.Tenant)
	v.key("idempotency_key", req.IdempotencyKey)
	if err := v.err(); err != nil {
		return nil, err
	}
	shard := s.shards.ShardOf(ref.tenant, ref.id)
	remove := &storagev1.DeleteJob{
		Tenant: ref.tenant, JobId: ref.id, IdempotencyKey: req.IdempotencyKey, ExpectedVersion: req.ExpectedVersion,
	}
	remove.Hash = hashOf("delete", &storagev1.DeleteJob{Tenant: ref.tenant, JobId: ref.id})
	var result fsm.Result
	err := retryIfMoved(func() error {
		// Executions beyond the limit are cancelled lazily, when they are next touched and the job's tombstone is found.
		hints, err := query.LiveExecutionKeys(ctx, s.shards, ref.key(), fsm.MaxBatch)
		if err != nil {
			return err
		}
		cmd := newCommand(ctx)
		cmd.DeleteJob = remove.CloneVT()
		cmd.DeleteJob.Hints = hints
		result, err = s.shards.propose(ctx, shard, cmd)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &carillonv1.DeleteJobResponse{Job: jobOfResult(s.eval.calendar, ref, &result)}, nil
}

// retryIfMoved calls try up to maxTries times, for as long as it fails because a row changed between lookup and proposal.
func retryIfMoved(try func() error) error {
	var err error
	for range maxTries {
		if err = try(); !refusedWith(err, fsm.Moved) {
			return err
		}
	}
	return err
}

func (s *jobService) triggerJob(ctx context.Context, req *carillonv1.TriggerJobRequest) (*carillonv1.TriggerJobResponse, error) {
	var v violations
	ref := v.job(req.Id, req.Tenant)
	v.key("idempotency_key", req.IdempotencyKey)
	if err := v.err(); err != nil {
		return nil, err
	}
	trigger := &storagev1.TriggerJob{Tenant: ref.tenant, JobId: ref.id, Discriminator: discriminatorFromKey(req.IdempotencyKey)}
	if trigger.Discriminator == "" {
		trigger.Discriminator = newID()
	}
	trigger.Hash = hashOf("trigger", trigger)
	shard := s.shards.ShardOf(ref.tenant, ref.id)
	if err := s.admitter.Admit(shard, "", triggerPriority); err != nil {
		return nil, err
	}
	var done func(made bool)
	trigger.OverQuota, done = s.admitter.TakeQuota(ctx, quotaTimeout, shard, ref.tenant, fsm.Usage{ReadyExecutions: 1})
	cmd := newCommand(ctx)
	cmd.TriggerJob = trigger
	result, err := s.shards.propose(ctx, shard, cmd)
	isRetry := len(result.Items) > 0 && result.Items[0].Duplicate
	done(mayHaveCreated(fsm.Item{Duplicate: isRetry}, err))
	if err != nil {
		return nil, err
	}
	if !isRetry || !s.hasEnded(ctx, ref, result.ExecutionID) {
		s.warnOfTrigger(ctx, ref, result.ExecutionID)
	}
	return &carillonv1.TriggerJobResponse{ExecutionId: result.ExecutionID}, nil
}
