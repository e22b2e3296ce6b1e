package jobfiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Exports and plans show a job's whole retry policy, defaults included, because scripts read those fields. If its queue has a
// policy, they show only what the job sets itself, so that applying an export does not detach the job from the queue's.

// ownSpecIn is SpecIn without the retry settings that the job leaves to its queue.
func ownSpecIn(job *carillonv1.Job) *carillonv1.JobSpec {
	spec := SpecIn(job)
	if own := job.GetOwnRetry(); own != nil {
		if spec.Retry = proto.CloneOf(own); proto.Size(own) == 0 {
			spec.Retry = nil
		}
	}
	return spec
}

// inheritsRetry reports whether a job's queue gives one of its retry settings another value than the built-in default. A job keeps the
// defaults that it was created with, which were 5 attempts and 1 hour up to version 0.5.0.
func inheritsRetry(job *carillonv1.Job) bool {
	return job.GetOwnRetry() != nil && !hasDefaults(job, 20, 10*time.Minute, true) && !hasDefaults(job, 5, time.Hour, false)
}

// hasDefaults reports whether the given defaults account for all the retry settings that a job omits.
func hasDefaults(job *carillonv1.Job, attempts uint32, maxDelay time.Duration, isStrict bool) bool {
	alone := flags.MergeRetry(&carillonv1.RetryPolicy{
		MaxAttempts: attempts, FirstDelay: durationpb.New(time.Second), FactorThousandths: 2000, JitterThousandths: new(uint32(100)),
		MaxLost: 3,
	}, job.OwnRetry)
	alone.MaxDelay = cmp.Or(alone.MaxDelay, durationpb.New(max(maxDelay, alone.FirstDelay.AsDuration())))
	if alone.MaxElapsed != nil {
		alone.StrictMaxElapsed = cmp.Or(alone.StrictMaxElapsed, &isStrict)
	} else if !alone.GetStrictMaxElapsed() {
		alone.StrictMaxElapsed = nil
	}
	return proto.Equal(alone, job.GetRetry())
}

// changesOnlyOwnRetry reports whether a put changes a job although all its effective values stay the same. That happens when the job
// starts or stops setting a retry field to the value that it would get from its queue's policy.
func changesOnlyOwnRetry(current *carillonv1.Job, planned *carillonv1.PutJobResponse) bool {
	return planned.GetOutcome() == carillonv1.PutOutcome_PUT_OUTCOME_CHANGED && !current.GetRedacted() &&
		len(manifest.Compare(SpecIn(current), SpecIn(planned.GetJob()))) == 0
}

// queuePolicies knows which queues have a retry policy. It lists them when that first matters.
type queuePolicies struct{ has map[string]bool }

// specOf returns the definition of a job for an export.
func (q *queuePolicies) specOf(ctx context.Context, api *client.Client, job *carillonv1.Job) (*carillonv1.JobSpec, error) {
	if q.has == nil && job.GetOwnRetry() != nil {
		q.has = map[string]bool{}
		// A queue may have no settings, or the caller may not read them. The job's own values decide then.
		for queue, err := range api.ListQueues(ctx, &carillonv1.ListQueuesRequest{PageSize: 1000}) {
			if err != nil && !errors.Is(err, client.ErrPermissionDenied) {
				return nil, fmt.Errorf("read the retry policies of the queues: %w", err)
			}
			q.has[queue.GetName()] = queue.GetRetry() != nil
		}
	}
	if q.has[job.GetQueue()] || inheritsRetry(job) {
		return ownSpecIn(job), nil
	}
	return SpecIn(job), nil
}
