package jobs

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// This file tags generated ids for queues with exact_key_limits. A node's own view of the setting plays no part, because a retry
// must find its receipt whichever id the first try got. A create is proposed under its plain id, and then under the tagged and the
// plain id in turn for as long as the state machine redirects it (see ExactKeys.Redirect in fsm/settings).

// maxRedirects is reached only while shards disagree about the setting. Otherwise there is one redirect if it is on, and there are
// two if it has been turned off.
const maxRedirects = 6

var errSettingInFlux = &shard.Unavailable{
	Reason: "a change to the queue's exact_key_limits has not reached every shard yet", RetryAfter: 100 * time.Millisecond,
}

// redirects is the progress of one create. The zero value is that of the first proposal.
type redirects struct {
	count      int
	generation uint64
}

func (r redirects) isTagged() bool { return r.count%2 == 1 }

// follow advances to the create's other id.
func (r *redirects) follow(refusal *result.Refusal) error {
	if r.count == maxRedirects {
		return errSettingInFlux
	}
	r.count, r.generation = r.count+1, refusal.Version
	return nil
}

func isRedirect(c *storagev1.CreateJob, r *result.Refusal) bool {
	return c.AutoTag && r != nil && r.Code == result.Aborted
}

// mayAutoTag reports whether a job has a fairness key, and an id that its producer will take from the response. The SDKs
// generate such an id themselves, and send it with an idempotency key. They use the machine's clock even if the server's is virtual.
// A producer that uses the id as the key, as the Django backend does, has already handed it out.
func mayAutoTag(req *carillonv1.CreateJobRequest) bool {
	job := req.Job
	if job.FairnessKey == "" || job.TagId || job.SequenceKey != "" || job.UniqueKey != "" || job.DebounceKey != "" {
		return false
	}
	return job.Id == "" || req.IdempotencyKey != "" && req.IdempotencyKey != job.Id && jobid.IsGenerated(job.Id, time.Now())
}

// proposeWithRedirects is proposeCreates, but proposes redirected items again once rebuild has replaced them in creates. They have
// no key that orders them, so other items may overtake them.
func (s *Service) proposeWithRedirects(
	ctx context.Context, creates []*storagev1.CreateJob, order sequenceOrder,
	rebuild func(i int, via redirects) error, done func(i int, item result.Item, err error),
) {
	for left, count := creates, 0; ; count++ {
		redirected := map[int]*result.Refusal{}
		s.proposeCreates(ctx, left, order, func(i int, item result.Item, err error) {
			if err == nil && isRedirect(creates[i], item.Refusal) {
				redirected[i] = item.Refusal
			} else {
				done(i, item, err)
			}
		})
		if len(redirected) == 0 {
			return
		}
		left = make([]*storagev1.CreateJob, len(creates))
		for _, i := range slices.Sorted(maps.Keys(redirected)) { // generated ids keep the order of the items
			via := redirects{count: count}
			err := via.follow(redirected[i])
			if err == nil {
				err = rebuild(i, via)
			}
			if err == nil {
				err = s.admitJob(creates[i])
			}
			if err != nil {
				done(i, result.Item{}, err)
			} else {
				left[i] = creates[i]
			}
		}
	}
}
