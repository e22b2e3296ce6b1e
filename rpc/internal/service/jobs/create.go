package jobs

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func (s *Service) CreateJob(ctx context.Context, req *carillonv1.CreateJobRequest) (*carillonv1.CreateJobResponse, error) {
	if err := checkWait(req); err != nil {
		return nil, err
	}
	create, item, err := s.proposeCreate(ctx, req, redirects{})
	if err != nil {
		return nil, err
	}
	if refusal := item.Refusal; refusal != nil {
		return nil, s.createConflict(ctx, create, refusal)
	}
	times := timetable.FirstTimes(s.Eval.Calendar, create.Schedule, item.CreatedMS, item.FirstMS)
	if item.FirstMS == 0 && len(times.Next) > 0 {
		item.FirstMS = times.Next[0].Time.AsTime().UnixMilli()
	}
	r := ReceiptOf(create, &item)
	if item.Duplicate {
		s.warnIfFinished(ctx, validate.JobRef{Tenant: r.Tenant, ID: r.Id})
	}
	return &carillonv1.CreateJobResponse{
		Id: r.Id, Tenant: r.Tenant, Incarnation: r.Incarnation, Version: r.Version, CreateTime: r.CreateTime, NextTime: r.NextTime,
		NextTimes: times.Next, FiresPerDay: times.FiresPerDay, Outcome: r.Outcome,
	}, nil
}

// proposeCreate proposes a single create and follows its redirects. It returns the last command and its result.
func (s *Service) proposeCreate(ctx context.Context, req *carillonv1.CreateJobRequest, via redirects) (*storagev1.CreateJob, result.Item, error) {
	warnings := call.From(ctx).Warnings
	create, err := s.createWithHorizon(ctx, req, via)
	if err == nil {
		err = s.admitJob(create)
	}
	if err != nil {
		return nil, result.Item{}, err
	}
	done := s.takeQuota(ctx, create, quotaTimeout)
	cmd := call.NewCommand(ctx)
	cmd.CreateJobs = &storagev1.CreateJobs{Items: []*storagev1.CreateJob{create}}
	items, err := s.Shards.ProposeItems(ctx, s.Shards.ShardOf(create.Tenant, create.JobId), cmd, 1)
	if err != nil {
		done(mayHaveCreated(result.Item{}, err))
		return nil, result.Item{}, err
	}
	done(mayHaveCreated(items[0], nil))
	if !isRedirect(create, items[0].Refusal) {
		return create, items[0], nil
	}
	if err := via.follow(items[0].Refusal); err != nil {
		return nil, result.Item{}, err
	}
	call.From(ctx).Warnings = warnings // the request is validated again
	return s.proposeCreate(ctx, req, via)
}

// createWithHorizon builds the command for a single create, including the horizon: the precomputed next times of a cron
// schedule.
func (s *Service) createWithHorizon(ctx context.Context, req *carillonv1.CreateJobRequest, via redirects) (*storagev1.CreateJob, error) {
	done, err := s.Eval.Slots.TakeFor(ctx, req.GetJob().GetSchedule())
	if err != nil {
		return nil, err
	}
	defer done()
	now := s.Clock.NowMS()
	create, err := s.createOf(ctx, req, now, "", 0, via)
	if err != nil {
		return nil, err
	}
	create.Horizon, create.HorizonFromMs = timetable.HorizonOf(s.Eval.Calendar, create.Schedule, now)
	return create, nil
}

func (s *Service) BatchCreateJobs(ctx context.Context, req *carillonv1.BatchCreateJobsRequest) (*carillonv1.BatchCreateJobsResponse, error) {
	var v validate.Violations
	v.Batch(len(req.Items))
	v.Key("request_id", req.RequestId)
	if err := v.Err(); err != nil {
		return nil, err
	}
	caller, now := guard.CallerOf(ctx), s.Clock.NowMS()
	creates := make([]*storagev1.CreateJob, len(req.Items))
	// firsts holds the next occurrence of each job whose horizon is left for the shard's leader to compute.
	firsts := make([]int64, len(req.Items))
	results := make([]carillonv1.BatchCreateJobsResult, len(req.Items))
	res := &carillonv1.BatchCreateJobsResponse{Results: make([]*carillonv1.BatchCreateJobsResult, len(req.Items))}
	res.AcceptsOrderedKeys = req.WithDetails
	var warnings itemWarnings
	for i, item := range req.Items {
		res.Results[i] = &results[i]
		var err error
		if err = ctx.Err(); err != nil {
			return nil, err
		}
		if err = caller.AdmitItem(ctx, item.GetJob()); err == nil {
			creates[i], firsts[i], err = s.batchItem(ctx, item, now, req.RequestId, i, redirects{})
			warnings.take(i, call.From(ctx))
		}
		if err == nil {
			err = s.admitJob(creates[i])
		}
		switch {
		case errors.Is(err, timetable.ErrEvalBusy):
			return nil, err
		case err != nil:
			creates[i] = nil
			results[i].Result = &carillonv1.BatchCreateJobsResult_Error{Error: apierror.Item(err)}
		}
	}
	duplicates := s.finishBatch(ctx, req, creates, firsts, now, res.Results, &warnings)
	s.eachFinished(ctx, duplicates, warnings.add)
	warnings.deliver(call.From(ctx), res.Results, req.WithDetails)
	return res, nil
}

// finishBatch proposes the non-nil creates of a batch and fills in their results and warnings. It returns the jobs of up to
// MaxFinishedChecks items that repeated an earlier request, by the item's index.
func (s *Service) finishBatch(
	ctx context.Context, req *carillonv1.BatchCreateJobsRequest, creates []*storagev1.CreateJob, firsts []int64, nowMS int64,
	results []*carillonv1.BatchCreateJobsResult, warnings *itemWarnings,
) map[int]validate.JobRef {
	caller, duplicates := guard.CallerOf(ctx), map[int]validate.JobRef{}
	var lastErr error
	var lastItem *carillonv1.ItemError
	finish := func(i int, item result.Item, err error) {
		if err == nil && item.Refusal != nil {
			refusal := item.Refusal
			if onlyIdentityDiffers(refusal) || caller.HidesConflict(creates[i], refusal) {
				refusal = existsFromAnother(creates[i])
			}
			err = apierror.FromRefusal(apierror.WithJobPrefix(refusal))
		}
		if err == nil && item.FirstMS == 0 {
			item.FirstMS, err = s.FirstOf(ctx, creates[i], req.Items[i], item.CreatedMS, nowMS, firsts[i])
		}
		if err != nil {
			if err != lastErr { // items of a chunk share one error, which keeps rejections cheap under overload
				lastErr, lastItem = err, apierror.Item(err)
			}
			results[i].Result = &carillonv1.BatchCreateJobsResult_Error{Error: lastItem}
			return
		}
		receipt := ReceiptOf(creates[i], &item)
		results[i].Result, results[i].Existed = &carillonv1.BatchCreateJobsResult_Receipt{Receipt: receipt}, req.WithDetails && !addedJob(&item)
		if item.Duplicate && len(duplicates) < MaxFinishedChecks {
			duplicates[i] = validate.JobRef{Tenant: receipt.Tenant, ID: receipt.Id}
		}
	}
	s.proposeWithRedirects(ctx, creates, newSequenceOrder(req.Items, creates), func(i int, via redirects) (err error) {
		creates[i], firsts[i], err = s.batchItem(ctx, req.Items[i], nowMS, req.RequestId, i, via)
		warnings.drop(i)
		warnings.take(i, call.From(ctx))
		return err
	}, finish)
	return duplicates
}

// proposeCreates proposes the non-nil creates and calls done with each result.
//
// Finished proposals can free reserved quota, because retries create nothing and the size of new jobs is overestimated.
// Items that were rejected for quota are therefore proposed again, and done is called for them again, as long as each round
// creates a job. The later items of their sequences go with them.
func (s *Service) proposeCreates(ctx context.Context, creates []*storagev1.CreateJob, order sequenceOrder, done func(i int, item result.Item, err error)) {
	// left holds the creates still to propose. refused marks those that a later round may get accepted.
	left, refused := slices.Clone(creates), make([]bool, len(creates))
	release := make([]func(made bool), len(left))
	for i, c := range left {
		if order.followsFailure(i) {
			release[i] = func(bool) {} // it can create nothing
		} else if c != nil {
			release[i] = s.takeQuota(ctx, c, 0)
		}
	}
	// debounced holds the last accepted item of each debounce key. An earlier item must not replace it in a later round.
	debounced := map[validate.JobRef]int{}
	timeout := quotaTimeout
	for round, isOpen := 0, true; isOpen; round++ {
		made := false
		s.Shards.ProposeChunks(ctx, createChunks(s.Shards, left), func(c *propose.Chunk) *storagev1.Command {
			cmd := call.NewCommand(ctx)
			items := make([]*storagev1.CreateJob, len(c.Items))
			for k, i := range c.Items {
				items[k], left[i].AfterRefusal = left[i], order.followsFailure(i)
			}
			cmd.CreateJobs = &storagev1.CreateJobs{Items: items}
			return cmd
		}, func(i int, item result.Item, err error) {
			release[i](mayHaveCreated(item, err))
			made = made || err == nil && mayHaveCreated(item, nil)
			left[i], refused[i] = nil, err == nil && mayPassWithQuota(item.Refusal)
			if c := creates[i]; err != nil || item.Refusal != nil {
				order.fail(i)
			} else if c.DebounceKey != "" {
				debounced[validate.JobRef{Tenant: c.Tenant, ID: c.JobId}] = i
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
			if !refused[i] || isFull[c.Tenant] || order.followsFailure(i) || i < debounced[validate.JobRef{Tenant: c.Tenant, ID: c.JobId}] {
				continue
			}
			release[i] = s.takeQuota(ctx, c, timeout)
			if timeout = 0; c.OverQuota == "" {
				left[i], isOpen = c, true
				order.retry(i)
			} else {
				isFull[c.Tenant] = true
			}
		}
	}
}

// mayPassWithQuota reports whether r refuses a create for its tenant's quota, or only because of an earlier item of its sequence.
func mayPassWithQuota(r *result.Refusal) bool {
	return r != nil && (r.Code == result.ResourceExhausted && !backend.IsDiskReserve(r) || r.Code == result.FailedPrecondition && r.Field == "sequence_key")
}

// batchItem builds the command for one item of a batch. Once the batch has run for timetable.BatchHorizonMS, it omits the horizon and
// returns only the first occurrence after nowMS.
func (s *Service) batchItem(
	ctx context.Context, req *carillonv1.CreateJobRequest, nowMS int64, requestID string, index int, via redirects,
) (c *storagev1.CreateJob, firstMS int64, err error) {
	if err := checkNoWait(req); err != nil {
		return nil, 0, err
	}
	done, err := s.Eval.Slots.TakeFor(ctx, req.GetJob().GetSchedule())
	if err != nil {
		return nil, 0, err
	}
	defer done()
	if c, err = s.createOf(ctx, req, nowMS, requestID, index, via); err != nil {
		return nil, 0, err
	}
	if c.Schedule.GetCron() != nil && s.Clock.NowMS() > nowMS+timetable.BatchHorizonMS {
		return c, timetable.FirstAfter(s.Eval.Calendar, c.Schedule, nowMS), nil
	}
	c.Horizon, c.HorizonFromMs = timetable.HorizonOf(s.Eval.Calendar, c.Schedule, nowMS)
	return c, 0, nil
}

// createOf validates a create and determines its identity. The caller adds the horizon, which is not part of the request hash.
func (s *Service) createOf(
	ctx context.Context, req *carillonv1.CreateJobRequest, nowMS int64, requestID string, index int, via redirects,
) (*storagev1.CreateJob, error) {
	if former, ok := withFormerEnd(req); ok {
		if create, err := s.createOf(ctx, former, nowMS, requestID, index, via); err == nil {
			if isRepeat, err := s.wasAccepted(ctx, create); isRepeat || err != nil {
				return create, err
			}
		}
	}
	var v validate.Violations
	create := s.jobDefinition(&v, req.GetJob(), nowMS)
	if create != nil {
		parseCreateOptions(&v, create, req.Job)
	}
	key := req.GetIdempotencyKey()
	v.Key("idempotency_key", key)
	deadlineMS := v.Instant("create_before", req.GetCreateBefore(), nowMS)
	ifNew := v.TakeIfNew()
	if err := v.Finish(ctx); err != nil {
		return nil, err
	}
	if spec.IsKeyed(create) {
		identifyKeyed(create, req.Job.Retry, key, requestID, index)
	} else {
		identify(create, req.Job.Retry, key, requestID, index, req.Job.TagId || via.isTagged())
	}
	create.CreateBeforeMs, create.AutoTag, create.TagGeneration = deadlineMS, mayAutoTag(req), via.generation // not part of the hash
	if err := s.completeCreate(ctx, create, req.Job.Retry); err != nil {
		return nil, err
	}
	s.restoreZeroDelay(create, req.Job)
	if err := s.checkUnlessAccepted(ctx, create, ifNew, nowMS); err != nil {
		return nil, err
	}
	s.warnIfKeyLimitInexact(ctx, create)
	return create, nil
}

// identify sets the hashes and the job id of a create: the given id, one derived from the idempotency key, one derived from the
// batch's request id and the item's index, or else a new one. The id begins with the tag of the sequence key or, with tagID, of the
// fairness key.
func identify(create *storagev1.CreateJob, retry *carillonv1.RetryPolicy, key, requestID string, index int, tagID bool) {
	keyHash := uint64(0)
	switch {
	case create.JobId != "" && key != "":
		keyHash = propose.HashKey(key)
	case create.JobId != "" && requestID != "":
		keyHash = propose.HashKey(propose.JobIDFromBatch(create.Tenant, requestID, index))
	case create.JobId != "":
	case key != "":
		create.JobId, keyHash = propose.JobIDFromKey(create.Tenant, key), jobid.KeyInID
	case requestID != "":
		create.JobId, keyHash = propose.JobIDFromBatch(create.Tenant, requestID, index), jobid.KeyInID
	default:
		create.JobId = jobid.New()
	}
	if sequence := create.Template.GetSequence(); sequence != nil {
		create.JobId = idhash.WithTag(create.JobId, sequence.Key)
	} else if tagID {
		create.JobId = idhash.WithTag(create.JobId, create.Template.FairnessKey)
	}
	timetable.SetOffset(create.Schedule, create.JobId)
	create.Hash, create.OtherHash = hashCreate(create, retry)
	create.KeyHash = keyHash // not part of the body
}

// admitJob applies admission control to a new job. A retry of an accepted create can be rejected too; a later retry still
// gets the original result.
func (s *Service) admitJob(c *storagev1.CreateJob) error {
	return s.Admitter.Admit(s.Shards.ShardOf(c.Tenant, c.JobId), c.Template.GetQueue(), c.Template.GetPriority())
}

// quotaTimeout is how long a call waits for concurrent calls to release their quota reservations.
const quotaTimeout = time.Second

// estimateStoredBytes returns an approximate upper bound on the bytes that a create stores: the command, the names that are
// repeated in a second row and in the payload's key, and the overhead of the rows.
func estimateStoredBytes(c *storagev1.CreateJob) int64 {
	const rest = 100
	t := c.Template
	size := c.SizeVT() + 2*(len(c.Tenant)+len(c.JobId)) + len(t.GetQueue()) + len(t.GetFairnessKey()) + rest
	if key := t.GetSequence().GetKey(); key != "" { // its row in the sequence, and the key's copy in the job's row
		size += len(c.Tenant) + 2*len(c.JobId) + len(t.Queue) + 2*len(key) + rest
	}
	return int64(size)
}

// takeQuota reserves tenant quota for a job that may be new. The returned function ends the reservation.
func (s *Service) takeQuota(ctx context.Context, c *storagev1.CreateJob, timeout time.Duration) (done func(made bool)) {
	c.OverQuota = "" // may be set from an earlier round
	work := rows.Usage{PendingJobs: 1, StoredBytes: estimateStoredBytes(c)}
	c.OverQuota, done = s.Admitter.TakeQuota(ctx, timeout, s.Shards.ShardOf(c.Tenant, c.JobId), c.Tenant, work)
	return done
}

// mayHaveCreated reports whether a proposal created something new or might have.
func mayHaveCreated(item result.Item, err error) bool {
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

// FirstOf returns the first occurrence of a job whose result did not include one, or 0 if there is none. known is the first
// occurrence after nowMS, or 0. It does not apply to a retry of a create that was accepted before this call.
func (s *Service) FirstOf(
	ctx context.Context, c *storagev1.CreateJob, req *carillonv1.CreateJobRequest, createdMS, nowMS, known int64,
) (int64, error) {
	if nowMS <= createdMS && createdMS < known {
		return known, nil
	}
	// The job is already accepted, so wait for a slot instead of failing as overloaded.
	done, err := s.Eval.Slots.Await(ctx, req.GetJob().GetSchedule())
	if err != nil {
		return 0, err
	}
	defer done()
	return timetable.FirstAfter(s.Eval.Calendar, c.Schedule, createdMS), nil
}

// ReceiptOf is the receipt of an accepted create.
func ReceiptOf(c *storagev1.CreateJob, item *result.Item) *carillonv1.JobReceipt {
	return &carillonv1.JobReceipt{
		Id: cmp.Or(item.JobID, c.JobId), Tenant: c.Tenant, Incarnation: item.Incarnation, Version: cmp.Or(item.Version, 1),
		CreateTime: convert.Time(item.CreatedMS), NextTime: convert.OptionalTime(item.FirstMS), Outcome: carillonv1.CreateOutcome(item.Create),
	}
}
