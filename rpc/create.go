package rpc

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s *jobService) createJob(ctx context.Context, req *carillonv1.CreateJobRequest) (*carillonv1.CreateJobResponse, error) {
	create, err := s.createWithHorizon(ctx, req)
	if err != nil {
		return nil, err
	}
	if err := s.admitJob(create); err != nil {
		return nil, err
	}
	done := s.takeQuota(ctx, create, quotaTimeout)
	cmd := newCommand(ctx)
	cmd.CreateJobs = &storagev1.CreateJobs{Items: []*storagev1.CreateJob{create}}
	items, err := s.shards.proposeItems(ctx, s.shards.ShardOf(create.Tenant, create.JobId), cmd, 1)
	if err != nil {
		done(mayHaveCreated(fsm.Item{}, err))
		return nil, err
	}
	done(mayHaveCreated(items[0], nil))
	if refusal := items[0].Refusal; refusal != nil {
		return nil, s.createConflict(ctx, create, refusal)
	}
	times := firstTimes(s.eval.calendar, create.Schedule, items[0].CreatedMS, items[0].FirstMS)
	if items[0].FirstMS == 0 && len(times.next) > 0 {
		items[0].FirstMS = times.next[0].Time.AsTime().UnixMilli()
	}
	r := receiptOf(create, &items[0])
	if items[0].Duplicate {
		s.warnIfFinished(ctx, jobRef{r.Tenant, r.Id})
	}
	s.warnOfOverlap(ctx, create)
	return &carillonv1.CreateJobResponse{
		Id: r.Id, Tenant: r.Tenant, Incarnation: r.Incarnation, Version: r.Version, CreateTime: r.CreateTime, NextTime: r.NextTime,
		NextTimes: times.next, FiresPerDay: times.firesPerDay, Outcome: r.Outcome,
	}, nil
}

// createWithHorizon builds the command for a single create, including the horizon: the precomputed next times of a cron
// schedule.
func (s *jobService) createWithHorizon(ctx context.Context, req *carillonv1.CreateJobRequest) (*storagev1.CreateJob, error) {
	done, err := s.eval.slots.takeFor(ctx, req.GetJob().GetSchedule())
	if err != nil {
		return nil, err
	}
	defer done()
	now := s.clock.NowMS()
	create, err := s.createOf(ctx, req, now, "", 0)
	if err != nil {
		return nil, err
	}
	create.Horizon, create.HorizonFromMs = horizonOf(s.eval.calendar, create.Schedule, now)
	return create, nil
}

func (s *jobService) batchCreateJobs(ctx context.Context, req *carillonv1.BatchCreateJobsRequest) (*carillonv1.BatchCreateJobsResponse, error) {
	var v violations
	v.batch(len(req.Items))
	v.key("request_id", req.RequestId)
	if err := v.err(); err != nil {
		return nil, err
	}
	caller, now := callerOf(ctx), s.clock.NowMS()
	creates := make([]*storagev1.CreateJob, len(req.Items))
	// firsts holds the next occurrence of each job whose horizon is left for the shard's leader to compute.
	firsts := make([]int64, len(req.Items))
	results := make([]carillonv1.BatchCreateJobsResult, len(req.Items))
	res := &carillonv1.BatchCreateJobsResponse{Results: make([]*carillonv1.BatchCreateJobsResult, len(req.Items))}
	var warnings itemWarnings
	for i, item := range req.Items {
		res.Results[i] = &results[i]
		var err error
		if err = ctx.Err(); err != nil {
			return nil, err
		}
		if err = caller.admitItem(ctx, item.GetJob()); err == nil {
			creates[i], firsts[i], err = s.batchItem(ctx, item, now, req.RequestId, i)
			warnings.take(i, callOf(ctx))
		}
		if err == nil {
			err = s.admitJob(creates[i])
		}
		switch {
		case errors.Is(err, errEvalBusy):
			return nil, err
		case err != nil:
			creates[i] = nil
			results[i].Result = &carillonv1.BatchCreateJobsResult_Error{Error: itemError(err)}
		}
	}
	duplicates := s.finishBatch(ctx, req, creates, firsts, now, res.Results)
	s.eachFinished(ctx, duplicates, warnings.add)
	warnings.deliver(callOf(ctx), res.Results, req.WithDetails)
	return res, nil
}

// finishBatch proposes the non-nil creates of a batch and fills in their results. It returns the jobs of up to maxFinishedChecks
// items that repeated an earlier request, by the item's index.
func (s *jobService) finishBatch(
	ctx context.Context, req *carillonv1.BatchCreateJobsRequest, creates []*storagev1.CreateJob, firsts []int64, nowMS int64,
	results []*carillonv1.BatchCreateJobsResult,
) map[int]jobRef {
	caller, duplicates := callerOf(ctx), map[int]jobRef{}
	var lastErr error
	var lastItem *carillonv1.ItemError
	s.proposeCreates(ctx, creates, func(i int, item fsm.Item, err error) {
		if err == nil && item.Refusal != nil {
			refusal := item.Refusal
			if onlyIdentityDiffers(refusal) || caller.hidesConflict(creates[i], refusal) {
				refusal = existsFromAnother(creates[i])
			}
			err = refusalError(withJobPrefix(refusal))
		}
		if err == nil && item.FirstMS == 0 {
			item.FirstMS, err = s.firstOf(ctx, creates[i], req.Items[i], item.CreatedMS, nowMS, firsts[i])
		}
		if err != nil {
			if err != lastErr { // items of a chunk share one error, which keeps rejections cheap under overload
				lastErr, lastItem = err, itemError(err)
			}
			results[i].Result = &carillonv1.BatchCreateJobsResult_Error{Error: lastItem}
			return
		}
		receipt := receiptOf(creates[i], &item)
		results[i].Result, results[i].Existed = &carillonv1.BatchCreateJobsResult_Receipt{Receipt: receipt}, req.WithDetails && !addedJob(&item)
		if item.Duplicate && len(duplicates) < maxFinishedChecks {
			duplicates[i] = jobRef{receipt.Tenant, receipt.Id}
		}
	})
	return duplicates
}

// proposeCreates proposes the non-nil creates and calls done with each result.
//
// Finished proposals can free reserved quota, because retries create nothing and the size of new jobs is overestimated.
// Items that were rejected for quota are therefore proposed again, and done is called for them again, as long as each round
// creates a job.
func (s *jobService) proposeCreates(ctx context.Context, creates []*storagev1.CreateJob, done func(i int, item fsm.Item, err error)) {
	// left holds the creates still to propose. refused marks those that were rejected for quota.
	left, refused := slices.Clone(creates), make([]bool, len(creates))
	release := make([]func(made bool), len(left))
	for i, c := range left {
		if c != nil {
			release[i] = s.takeQuota(ctx, c, 0)
		}
	}
	// debounced holds the last accepted item of each debounce key. An earlier item must not replace it in a later round.
	debounced := map[jobRef]int{}
	timeout := quotaTimeout
	for round, isOpen := 0, true; isOpen; round++ {
		made := false
		s.shards.proposeChunks(ctx, s.shards.createChunks(left), func(c *chunk) *storagev1.Command {
			cmd := newCommand(ctx)
			items := make([]*storagev1.CreateJob, len(c.items))
			for k, i := range c.items {
				items[k] = left[i]
			}
			cmd.CreateJobs = &storagev1.CreateJobs{Items: items}
			return cmd
		}, func(i int, item fsm.Item, err error) {
			release[i](mayHaveCreated(item, err))
			made = made || err == nil && mayHaveCreated(item, nil)
			left[i] = nil
			refused[i] = err == nil && item.Refusal != nil && item.Refusal.Code == fsm.ResourceExhausted && !backend.IsDiskReserve(item.Refusal)
			if c := creates[i]; c.DebounceKey != "" && err == nil && item.Refusal == nil {
				debounced[jobRef{c.Tenant, c.JobId}] = i
			}
			done(i, item, err)
		})
		if round > 0 && !made || ctx.Err() != nil {
			return
		}
		// A caller may wait for quota only while it holds no reservation, so only the first item waits.
		isOpen = false
		isFull := map[string]bool{}
		for i, c := range creates {
			if !refused[i] || isFull[c.Tenant] || i < debounced[jobRef{c.Tenant, c.JobId}] {
				continue
			}
			release[i] = s.takeQuota(ctx, c, timeout)
			if timeout = 0; c.OverQuota == "" {
				left[i], isOpen = c, true
			} else {
				isFull[c.Tenant] = true
			}
		}
	}
}

// batchItem builds the command for one item of a batch. Once the batch has run for batchHorizonMS, it omits the horizon and
// returns only the first occurrence after nowMS.
func (s *jobService) batchItem(
	ctx context.Context, req *carillonv1.CreateJobRequest, nowMS int64, requestID string, index int,
) (c *storagev1.CreateJob, firstMS int64, err error) {
	done, err := s.eval.slots.takeFor(ctx, req.GetJob().GetSchedule())
	if err != nil {
		return nil, 0, err
	}
	defer done()
	if c, err = s.createOf(ctx, req, nowMS, requestID, index); err != nil {
		return nil, 0, err
	}
	if c.Schedule.GetCron() != nil && s.clock.NowMS() > nowMS+batchHorizonMS {
		return c, firstAfter(s.eval.calendar, c.Schedule, nowMS), nil
	}
	c.Horizon, c.HorizonFromMs = horizonOf(s.eval.calendar, c.Schedule, nowMS)
	return c, 0, nil
}

// createOf validates a create and determines its identity. The caller adds the horizon, which is not part of the request hash.
func (s *jobService) createOf(
	ctx context.Context, req *carillonv1.CreateJobRequest, nowMS int64, requestID string, index int,
) (*storagev1.CreateJob, error) {
	var v violations
	create := s.jobDefinition(&v, req.GetJob(), nowMS)
	if create != nil {
		v.createOptions(create, req.Job)
	}
	key := req.GetIdempotencyKey()
	v.key("idempotency_key", key)
	if err := v.finish(ctx); err != nil {
		return nil, err
	}
	if err := s.level.requireForJob(ctx, create); err != nil {
		return nil, err
	}
	if fsm.IsKeyed(create) {
		identifyKeyed(create, key, requestID, index)
	} else {
		identify(create, key, requestID, index, req.Job.TagId)
	}
	raiseDefaultMaxDelay(create.Template, req.Job.Retry)
	if err := s.checkFrequencyUnlessAccepted(ctx, create, nowMS); err != nil {
		return nil, err
	}
	s.warnIfKeyLimitInexact(ctx, create)
	return create, nil
}

// identify sets the hashes and the job id of a create: the given id, one derived from the idempotency key, one derived from the
// batch's request id and the item's index, or else a random one. With tagID, the id begins with the fairness key's tag.
func identify(create *storagev1.CreateJob, key, requestID string, index int, tagID bool) {
	keyHash := uint64(0)
	switch {
	case create.JobId != "" && key != "":
		keyHash = hashKey(key)
	case create.JobId != "" && requestID != "":
		keyHash = hashKey(jobIDFromBatch(create.Tenant, requestID, index))
	case create.JobId != "":
	case key != "":
		create.JobId, keyHash = jobIDFromKey(create.Tenant, key), keyInID
	case requestID != "":
		create.JobId, keyHash = jobIDFromBatch(create.Tenant, requestID, index), keyInID
	default:
		create.JobId = newID()
	}
	if tagID {
		create.JobId = withTag(create.JobId, create.Template.FairnessKey)
	}
	setOffset(create.Schedule, create.JobId)
	create.Hash = hashCreate(create)
	create.KeyHash = keyHash // not part of the body
}

// admitJob applies admission control to a new job. A retry of an accepted create can be rejected too; a later retry still
// gets the original result.
func (s *jobService) admitJob(c *storagev1.CreateJob) error {
	return s.admitter.Admit(s.shards.ShardOf(c.Tenant, c.JobId), c.Template.GetQueue(), c.Template.GetPriority())
}

// quotaTimeout is how long a call waits for concurrent calls to release their quota reservations.
const quotaTimeout = time.Second

// estimateStoredBytes returns an approximate upper bound on the bytes that a create stores: the command, the names that are
// repeated in a second row and in the payload's key, and the overhead of the rows.
func estimateStoredBytes(c *storagev1.CreateJob) int64 {
	const rest = 100
	t := c.Template
	return int64(c.SizeVT() + 2*(len(c.Tenant)+len(c.JobId)) + len(t.GetQueue()) + len(t.GetFairnessKey()) + rest)
}

// takeQuota reserves tenant quota for a job that may be new. The returned function ends the reservation.
func (s *jobService) takeQuota(ctx context.Context, c *storagev1.CreateJob, timeout time.Duration) (done func(made bool)) {
	c.OverQuota = "" // may be set from an earlier round
	work := fsm.Usage{PendingJobs: 1, StoredBytes: estimateStoredBytes(c)}
	c.OverQuota, done = s.admitter.TakeQuota(ctx, timeout, s.shards.ShardOf(c.Tenant, c.JobId), c.Tenant, work)
	return done
}

// mayHaveCreated reports whether a proposal created something new or might have.
func mayHaveCreated(item fsm.Item, err error) bool {
	var (
		unavailable *shard.Unavailable
		overloaded  *shard.Overloaded
		refused     *shard.Refused
	)
	switch {
	case err == nil:
		return item.Refusal == nil && addedJob(&item)
	case errors.As(err, &unavailable):
		return unavailable.Ambiguous
	default:
		return !errors.As(err, &overloaded) && !errors.As(err, &refused)
	}
}

// batch checks the number of a batch's items.
func (v *violations) batch(n int) {
	if n < 1 || n > maxBatchItems {
		v.add("items", "has %d items; 1 to %d are allowed", n, maxBatchItems)
	}
}

// firstOf returns the first occurrence of a job whose result did not include one, or 0 if there is none. known is the first
// occurrence after nowMS, or 0. It does not apply to a retry of a create that was accepted before this call.
func (s *jobService) firstOf(
	ctx context.Context, c *storagev1.CreateJob, req *carillonv1.CreateJobRequest, createdMS, nowMS, known int64,
) (int64, error) {
	if nowMS <= createdMS && createdMS < known {
		return known, nil
	}
	// The job is already accepted, so wait for a slot instead of failing as overloaded.
	done, err := s.eval.slots.await(ctx, req.GetJob().GetSchedule())
	if err != nil {
		return 0, err
	}
	defer done()
	return firstAfter(s.eval.calendar, c.Schedule, createdMS), nil
}

// receiptOf is the receipt of an accepted create.
func receiptOf(c *storagev1.CreateJob, item *fsm.Item) *carillonv1.JobReceipt {
	return &carillonv1.JobReceipt{
		Id: cmp.Or(item.JobID, c.JobId), Tenant: c.Tenant, Incarnation: item.Incarnation, Version: cmp.Or(item.Version, 1),
		CreateTime: timeOf(item.CreatedMS), NextTime: optionalTime(item.FirstMS), Outcome: carillonv1.CreateOutcome(item.Create),
	}
}
