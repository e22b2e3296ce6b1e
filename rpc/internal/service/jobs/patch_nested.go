package jobs

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/internal/shard/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/ident"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

const (
	maskCronLines   = "schedule.cron.lines"
	maskCronDialect = "schedule.cron.dialect"
)

// nestedUpdate is an update whose mask names parts of the schedule, the retry policy, the labels or the headers. The state
// machine replaces each of these as a whole, so the update is merged with the stored job and made conditional on its version.
type nestedUpdate struct {
	jobUpdate
	paths []validate.MaskPath
}

func (u *nestedUpdate) names(path string) bool {
	return slices.ContainsFunc(u.paths, func(p validate.MaskPath) bool { return p.String() == path })
}

// updateNested applies an update with nested paths. It merges again if the job changes in between.
func (s *Service) updateNested(ctx context.Context, u *nestedUpdate) (job *carillonv1.Job, err error) {
	if u.names(maskCronDialect) && !u.names(maskCronLines) {
		return nil, apierror.InvalidField("update_mask", "names %s without %s; the stored lines are already in Carillon's syntax", maskCronDialect, maskCronLines)
	}
	if u.hash, err = u.hashOfRequest(); err != nil {
		return nil, err
	}
	for range propose.MaxTries {
		if job, err = s.tryNested(ctx, u); u.expectedVersion != 0 || !propose.RefusedWith(err, fsm.Aborted) {
			return job, err
		}
	}
	return nil, propose.KeepsChanging(err)
}

func (s *Service) tryNested(ctx context.Context, u *nestedUpdate) (*carillonv1.Job, error) {
	var recorded *storagev1.Job
	stored, err := query.OfJob(ctx, s.Shards, u.ref.Key(), false, func(r fsm.Reader) (*carillonv1.Job, error) {
		recorded = fsm.RecordedUpdate(r, u.ref.Tenant, u.ref.ID, recordKeyOf("update", u.key), u.hash)
		return readLiveJob(r, u.ref), nil
	})
	switch {
	case err != nil:
		return nil, err
	case recorded != nil:
		// The job may have changed so much since the first try that the request could not be merged again.
		return jobOfResult(s.Eval.Calendar, u.ref, &fsm.Result{Job: recorded}), nil
	case stored == nil:
		return nil, apierror.NotFound("no job %q in tenant %q", u.ref.ID, u.ref.Tenant)
	case u.expectedVersion != 0 && u.expectedVersion != stored.Version:
		return nil, &shard.Refused{Refusal: &fsm.Refusal{
			Code: fsm.Aborted, Message: fmt.Sprintf("the job is at version %d", stored.Version), Version: stored.Version,
		}}
	}
	whole := u.jobUpdate
	whole.patch, whole.expectedVersion = u.merge(stored), stored.Version
	return s.applyUpdate(ctx, &whole)
}

// readLiveJob returns a job without its payload, or nil if it is missing or deleted.
func readLiveJob(r fsm.Reader, ref validate.JobRef) *carillonv1.Job {
	view, ok := fsm.GetJob(r, ref.Tenant, ref.ID)
	if !ok || view.State == storagev1.JobState_JOB_STATE_DELETED {
		return nil
	}
	return jobOf(&view)
}

// merge returns the request's patch, in which each field with nested paths has the stored value except at those paths.
func (u *nestedUpdate) merge(stored *carillonv1.Job) *carillonv1.JobPatch {
	base := &carillonv1.JobPatch{Schedule: stored.Schedule, Retry: stored.OwnRetry, Labels: stored.Labels, Headers: stored.Headers}
	if c := base.Schedule.GetCron(); c != nil {
		c.Dialect = carillonv1.CronDialect_CRON_DIALECT_STANDARD
		if c.Zone == "UTC" {
			c.Zone = "" // the default, which lets new lines name a zone of their own
		}
	}
	return u.overlay(proto.CloneOf(base))
}

// overlay completes base with the request's values: those at the nested paths, and the fields that are named as a whole.
func (u *nestedUpdate) overlay(base *carillonv1.JobPatch) *carillonv1.JobPatch {
	to, from := base.ProtoReflect(), proto.CloneOf(u.patch).ProtoReflect()
	for _, name := range u.fields {
		fd := to.Descriptor().Fields().ByName(protoreflect.Name(name))
		if !slices.ContainsFunc(u.paths, func(p validate.MaskPath) bool { return p.Fields[0] == fd }) {
			validate.MaskPath{Fields: []protoreflect.FieldDescriptor{fd}}.Copy(to, from)
		}
	}
	for _, path := range u.paths {
		path.Copy(to, from)
	}
	// Lines are always read in the dialect that they were sent with.
	if c := base.GetSchedule().GetCron(); c != nil && u.names(maskCronLines) {
		c.Dialect = u.patch.GetSchedule().GetCron().GetDialect()
	}
	return base
}

// hashOfRequest hashes the mask and the values that it names. Unlike the merged update, these are the same for every retry.
func (u *nestedUpdate) hashOfRequest() ([]byte, error) {
	values, err := proto.MarshalOptions{Deterministic: true}.Marshal(u.overlay(&carillonv1.JobPatch{}))
	if err != nil {
		return nil, fmt.Errorf("encode the update: %w", err)
	}
	mask := slices.Clone(u.fields)
	for _, path := range u.paths {
		mask = append(mask, path.String())
	}
	return ident.HashOf("nested-update", &storagev1.UpdateJob{
		Tenant: u.ref.Tenant, JobId: u.ref.ID, Fields: mask, Template: &storagev1.Template{Payload: values},
	}), nil
}
