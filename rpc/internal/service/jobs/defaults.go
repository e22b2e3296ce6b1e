package jobs

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// A job keeps the defaults that it was created with, and its receipt is stored under the hash that goes with those defaults. A request
// is therefore translated and hashed as every earlier version did, and gets the safe defaults afterwards, if its shard has their level. It
// carries both hashes, so that a retry finds its receipt whichever node and level accepted the first try.

// omittedRetry is the stored form of a retry policy that sets nothing. It must not be modified.
var omittedRetry = new(validate.Violations).Retry("", nil)

// hashCreate returns the hashes of a create without and with safe defaults. Each treats a retry setting that has its default value like
// an omitted one.
func hashCreate(c *storagev1.CreateJob, requested *carillonv1.RetryPolicy) (former, safe []byte) {
	former, safe = propose.HashCreate(c)
	if requested == nil {
		return former, safe
	}
	stored := c.Template.Retry
	c.Template.Retry = validate.WithSafeDefaults(stored, requested)
	if proto.Equal(c.Template.Retry, validate.WithSafeDefaults(omittedRetry, nil)) {
		c.Template.Retry = omittedRetry
	} else {
		c.Template.Retry.Pinned = 1 // its values may be those that stand for omissions
	}
	_, safe = propose.HashCreate(c)
	c.Template.Retry = stored
	return former, safe
}

// completeCreate is completeTemplate for a whole definition. c.Hash and c.OtherHash must be as hashCreate returned them.
func (s *Service) completeCreate(ctx context.Context, c *storagev1.CreateJob, requested *carillonv1.RetryPolicy) error {
	err := s.completeTemplate(ctx, validate.JobRef{Tenant: c.Tenant, ID: c.JobId}, c.Template, requested)
	if c.Template.SafeDefaults {
		c.Hash, c.OtherHash, c.Template.Debounced = c.OtherHash, c.Hash, c.DebounceKey != ""
	}
	return err
}

// completeTemplate adds what request hashes do not cover, so it must run after hashing. It selects the defaults, raises the default
// maximum delay, and pins the retry settings that would otherwise count as omitted. It fails if the cluster lacks the level of an option
// that t uses, or that an update names.
func (s *Service) completeTemplate(
	ctx context.Context, job validate.JobRef, t *storagev1.Template, requested *carillonv1.RetryPolicy, updated ...string,
) (err error) {
	if err := s.Level.RequireOptions(ctx, t, updated...); err != nil {
		return err
	}
	t.SafeDefaults, err = s.Level.ShardHasLevel(ctx, job.Key(), bound.SafeDefaultsLevel)
	if err != nil || t.Retry == nil || requested == nil {
		return err
	}
	validate.CompleteRetry(t.Retry, requested)
	return nil
}
