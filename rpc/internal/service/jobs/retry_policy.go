package jobs

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// completeRetry adds to a job's retry policy what request hashes do not cover, so it must run after hashing. It raises the default
// maximum delay, and pins the fields that the request set to their defaults, which would otherwise follow the queue's policy.
func (s *Service) completeRetry(ctx context.Context, job validate.JobRef, t *storagev1.Template, requested *carillonv1.RetryPolicy) error {
	policy := t.GetRetry()
	if policy == nil || requested == nil {
		return nil
	}
	validate.RaiseDefaultMaxDelay(policy, requested)
	pinned := fieldsToPin(policy, requested)
	if pinned == 0 {
		return nil
	}
	// Below the level, no queue has a policy, and the request must succeed as it always has.
	canPin, err := s.Level.ShardHasLevel(ctx, job.Key(), fsm.QueueRetryLevel)
	if canPin {
		policy.Pinned = pinned
	}
	return err
}

// fieldsToPin returns the fields of a policy that the request set to their defaults.
func fieldsToPin(policy *storagev1.RetryPolicy, requested *carillonv1.RetryPolicy) uint32 {
	var given uint32
	for field := range requested.ProtoReflect().Range {
		given |= 1 << (field.Number() - 1)
	}
	return given &^ fsm.OwnRetryFields(policy)
}

// warnIfStrictUnused warns of a strict policy for which neither the job nor its queue has a time limit. An empty queue stands for
// that of the stored job.
func (s *Service) warnIfStrictUnused(ctx context.Context, job validate.JobRef, queue string, policy *storagev1.RetryPolicy) {
	if !policy.GetStrictMaxElapsed() || policy.MaxElapsedMs != 0 {
		return
	}
	isUnlimited := inspect(ctx, s.Shards, job, true, func(r fsm.Reader) bool {
		if queue != "" {
			return fsm.ReadQueue(r, queue).GetRetry().GetMaxElapsedMs() == 0
		}
		stored, found := fsm.GetJob(r, job.Tenant, job.ID)
		return found && stored.Job.GetQueueRetry().GetMaxElapsedMs() == 0
	})
	if isUnlimited {
		call.WarnOfState(ctx, "strict_max_elapsed_unused", validate.StrictUnused)
	}
}

// overriddenRetry returns the text of the warning retry_unused if a job or a step asks for attempts that at_most_once rules out.
func overriddenRetry(atMostOnce bool, own *carillonv1.RetryPolicy, steps []*carillonv1.Step) string {
	const rest = "retry.max_attempts has no effect, because at_most_once allows one attempt; remove one of the two"
	if atMostOnce && own.GetMaxAttempts() > 1 {
		return rest
	}
	for _, s := range steps {
		if (atMostOnce || s.GetAtMostOnce()) && s.GetRetry().GetMaxAttempts() > 1 {
			return fmt.Sprintf("step %.80q: %s", s.GetName(), rest)
		}
	}
	return ""
}
