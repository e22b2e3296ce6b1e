package jobs

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

const (
	maskCronLines   = "schedule.cron.lines"
	maskCronDialect = "schedule.cron.dialect"
	maskCronZone    = "schedule.cron.zone"
)

// An update that names parts of the schedule, the retry policy, the labels or the headers is nested. The state machine replaces each
// of these as a whole, so such an update is merged with the stored job and made conditional on its version.

// updateNested applies an update with nested paths. It merges again if the job changes in between.
func (s *Service) updateNested(ctx context.Context, u jobUpdate) (job *carillonv1.Job, err error) {
	if u.Names(maskCronDialect) && !u.Names(maskCronLines) {
		return nil, apierror.InvalidField("update_mask", "names %s without %s; the stored lines are already in Carillon's syntax",
			maskCronDialect, maskCronLines)
	}
	if u.hash, err = u.hashOfRequest(); err != nil {
		return nil, err
	}
	unlock, err := s.lockForMerge(ctx, u.ref)
	if err != nil {
		return nil, err
	}
	defer unlock()
	for range propose.MaxTries {
		if job, err = s.tryNested(ctx, u); u.expectedVersion != 0 || !propose.RefusedWith(err, result.Aborted) {
			return job, err
		}
	}
	return nil, propose.KeepsChanging(err)
}

// lockForMerge waits until no other nested update of the job is in progress on this node. Otherwise all but one of many concurrent
// updates would lose each round.
func (s *Service) lockForMerge(ctx context.Context, ref validate.JobRef) (unlock func(), err error) {
	done := make(chan struct{})
	for {
		other, isLocked := s.merging.LoadOrStore(ref, done)
		if !isLocked {
			return func() {
				s.merging.Delete(ref)
				close(done)
			}, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (s *Service) tryNested(ctx context.Context, u jobUpdate) (*carillonv1.Job, error) {
	var recorded *storagev1.Job
	stored, err := reads.OfJob(ctx, s.Shards, u.ref.Key(), false, func(r rows.Reader) (*carillonv1.Job, error) {
		recorded = query.RecordedUpdate(r, u.ref.Tenant, u.ref.ID, recordKeyOf("update", u.key), u.hash)
		return readLiveJob(r, u.ref), nil
	})
	switch {
	case err != nil:
		return nil, err
	case recorded != nil:
		// The job may have changed so much since the first try that the request could not be merged again.
		return jobOfResult(s.Eval.Calendar, u.ref, &result.Result{Job: recorded}), nil
	case stored == nil:
		return nil, apierror.NotFound("no job %q in tenant %q", u.ref.ID, u.ref.Tenant)
	case u.expectedVersion != 0 && u.expectedVersion != stored.Version:
		return nil, &shard.Refused{Refusal: &result.Refusal{
			Code: result.Aborted, Message: fmt.Sprintf("the job is at version %d", stored.Version), Version: stored.Version,
		}}
	}
	u.patch, u.expectedVersion = u.merge(stored), stored.Version
	return s.applyUpdate(ctx, &u)
}

// readLiveJob returns a job without its payload, or nil if it is missing or deleted.
func readLiveJob(r rows.Reader, ref validate.JobRef) *carillonv1.Job {
	view, ok := query.GetJob(r, ref.Tenant, ref.ID)
	if !ok || view.State == storagev1.JobState_JOB_STATE_DELETED {
		return nil
	}
	return jobOf(&view)
}

// merge returns the request's patch, in which each field with nested paths has the stored value except at those paths.
func (u *jobUpdate) merge(stored *carillonv1.Job) *carillonv1.JobPatch {
	base := proto.CloneOf(&carillonv1.JobPatch{
		Schedule: stored.Schedule, Retry: stored.OwnRetry, Labels: stored.Labels, Headers: stored.Headers,
	})
	changeKind(base.Schedule, u.patch.Schedule, u.Update)
	if c := base.Schedule.GetCron(); c != nil {
		if !u.Names("schedule.cron.exclude.lines") {
			c.Dialect = carillonv1.CronDialect_CRON_DIALECT_STANDARD // repeat no warning about the stored lines
		}
		if u.Names(maskCronLines) && !u.Names(maskCronZone) && slices.ContainsFunc(u.patch.Schedule.GetCron().GetLines(), cron.NamesZone) {
			c.Zone = ""
		}
	}
	return u.overlay(base)
}

// changeKind turns a stored interval schedule into a cron schedule, or the reverse, if the update does. It keeps what the two share.
func changeKind(stored, wanted *carillonv1.Schedule, u validate.Update) {
	switch e, c := stored.GetEvery(), stored.GetCron(); {
	case e != nil && wanted.GetCron() != nil && u.Names(maskCronLines):
		stored.When = &carillonv1.Schedule_Cron{Cron: &carillonv1.Cron{Start: e.Start, End: e.End, MaxRuns: e.MaxRuns}}
	case c != nil && wanted.GetEvery() != nil && u.Names("schedule.every.interval"):
		stored.When = &carillonv1.Schedule_Every{Every: &carillonv1.Every{Start: c.Start, End: c.End, MaxRuns: c.MaxRuns}}
	}
}

// overlay completes base with the request's values.
func (u *jobUpdate) overlay(base *carillonv1.JobPatch) *carillonv1.JobPatch {
	u.Overlay(base, u.patch)
	// Lines are always read in the dialect that they were sent with.
	if c := base.GetSchedule().GetCron(); c != nil && u.Names(maskCronLines) {
		c.Dialect = u.patch.GetSchedule().GetCron().GetDialect()
	}
	return base
}

// hashOfRequest hashes the mask and the values that it names. Unlike the merged update, these are the same for every retry.
func (u *jobUpdate) hashOfRequest() ([]byte, error) {
	values, err := proto.MarshalOptions{Deterministic: true}.Marshal(u.overlay(&carillonv1.JobPatch{}))
	if err != nil {
		return nil, fmt.Errorf("encode the update: %w", err)
	}
	mask := slices.Clone(u.Fields)
	for _, path := range u.Paths {
		mask = append(mask, path.String())
	}
	return propose.HashOf("nested-update", &storagev1.UpdateJob{
		Tenant: u.ref.Tenant, JobId: u.ref.ID, Fields: mask, Template: &storagev1.Template{Payload: values},
	}), nil
}
