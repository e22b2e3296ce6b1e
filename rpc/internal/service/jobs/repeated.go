package jobs

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// This file recognizes a request that was accepted under other limits, or by a release that read it differently, so that its retry gets
// the original result.

// wasAccepted reports whether the job was created or last put by a request with the hash of c. A deleted job counts only for the
// same idempotency key, because any other request creates a new job.
func (s *Service) wasAccepted(ctx context.Context, c *storagev1.CreateJob) (bool, error) {
	view, err := reads.FindJob(ctx, s.Shards, keys.JobRef{Tenant: c.Tenant, JobID: c.JobId}, false)
	if view.Job.GetState() == storagev1.JobState_JOB_STATE_DELETED && (c.KeyHash == 0 || c.KeyHash != view.Job.CreateKey) {
		return false, err
	}
	return view.Job != nil && (spec.IsHashOf(view.Job.CreateHash, c) || spec.IsHashOf(view.Job.PutHash, c)), err
}

// checkUnlessAccepted refuses a create or put that has violations or fires too often, unless it repeats one that was accepted. If the
// shard cannot be read to find that out, the read's error is returned, because a validation error would tell the caller that the job
// does not exist.
func (s *Service) checkUnlessAccepted(ctx context.Context, c *storagev1.CreateJob, ifNew []*carillonv1.FieldViolation, nowMS int64) error {
	refusal := s.Eval.CheckFrequency(c.Schedule, nowMS)
	if len(ifNew) > 0 {
		refusal = apierror.InvalidArgument(ifNew)
	}
	if refusal == nil {
		return nil
	}
	if isRepeat, err := s.wasAccepted(ctx, c); isRepeat || err != nil {
		return err
	}
	return refusal
}

// withFormerEnd returns a copy of a request whose job ends with a whole day, in which it ends as that day begins. Versions up to 0.5.0
// read a date so. It returns false for any other job.
func withFormerEnd[R interface {
	proto.Message
	GetJob() *carillonv1.JobSpec
}](req R) (former R, ok bool) {
	schedule := userinput.FormerEndDate(req.GetJob().GetSchedule())
	if schedule == nil {
		return former, false
	}
	former = proto.CloneOf(req)
	former.GetJob().Schedule = schedule
	return former, true
}

// formerResult returns the result of an update if a version up to 0.5.0 has recorded one for its key, and otherwise nil. Those
// versions replaced whole fields unless a mask named their parts, so they computed another hash.
func (s *Service) formerResult(ctx context.Context, u jobUpdate) *carillonv1.Job {
	hashes := s.formerHashes(ctx, u)
	if schedule := userinput.FormerEndDate(u.patch.Schedule); schedule != nil {
		u.patch = proto.CloneOf(u.patch)
		u.patch.Schedule = schedule
		hashes = append(hashes, s.formerHashes(ctx, u)...)
	}
	return inspect(ctx, s.Shards, u.ref, false, func(r rows.Reader) *carillonv1.Job {
		for _, hash := range hashes {
			if recorded := query.RecordedUpdate(r, u.ref.Tenant, u.ref.ID, recordKeyOf("update", u.key), hash); recorded != nil {
				return jobOfResult(s.Eval.Calendar, u.ref, &result.Result{Job: recorded})
			}
		}
		return nil
	})
}

// formerHashes returns the hashes of an update with and without its nested paths, as far as it is valid in those forms.
func (s *Service) formerHashes(ctx context.Context, u jobUpdate) (hashes [][]byte) {
	if nested, err := u.hashOfRequest(); err == nil {
		hashes = append(hashes, nested)
	}
	done, err := s.Eval.Slots.TakeFor(ctx, u.patch.Schedule)
	if err != nil {
		return hashes
	}
	defer done()
	var v validate.Violations
	whole := s.patch(&v, u.patch, u.Fields)
	if len(v.List) > 0 {
		return hashes
	}
	whole.Tenant, whole.JobId = u.ref.Tenant, u.ref.ID
	if whole.Schedule != nil {
		timetable.SetOffset(whole.Schedule, u.ref.ID)
	}
	return append(hashes, propose.HashUpdate(whole))
}
