package sqljobs

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// The delay before a row is sent again doubles from firstRetryDelay to lastRetryDelay.
	firstRetryDelay = 250 * time.Millisecond
	lastRetryDelay  = time.Minute
	// maxReasonBytes limits the error column.
	maxReasonBytes = 1 << 10

	ambiguousReason = "the row was sent more than 23 hours ago without a response, so its job may or may not have been created"
)

// outage reports that a call got no decision from the server. A probe for the same tenant and queue shows when it is over.
type outage struct {
	error
	tenant, queue string
}

// send creates the jobs of claimed rows, and sets the outcome of every row.
func send(ctx context.Context, c *client.Client, rows []*claimedRow) *outage {
	var valid []*claimedRow
	var items []*carillonv1.CreateJobRequest
	blocked := map[sequence]bool{}
	for _, r := range rows {
		item, err := r.request()
		switch key := item.GetJob().GetSequenceKey(); {
		case err != nil:
			r.outcome = outcome{state: Parked, reason: reasonOf(err), clearsDeadline: r.ownsDeadline}
		case key != "" && key != r.sequenceKey:
			r.outcome, blocked[sequence{key, scopeOf(r.job)}] = r.unordered(key), true
		case len(blocked) > 0 && blocked[sequence{key, scopeOf(r.job)}]:
			r.outcome = r.postponed(errors.New("another row of its sequence was parked"))
		default:
			valid, items = append(valid, r), append(items, item)
		}
	}
	if len(valid) == 0 {
		return nil
	}
	if err := create(ctx, c, valid, items); err != nil {
		return &outage{err, items[0].Job.Tenant, items[0].Job.Queue}
	}
	return nil
}

// request checks and decodes a row.
func (r *claimedRow) request() (*carillonv1.CreateJobRequest, error) {
	if err := cmp.Or(checkSize("job", r.size, maxBatchBytes), checkIdempotencyKey(r.key)); err != nil {
		return nil, err
	}
	job, err := decodeJob(r.job)
	if err != nil {
		return nil, err
	}
	return &carillonv1.CreateJobRequest{Job: job, IdempotencyKey: r.key, CreateBefore: timestamppb.New(time.UnixMilli(r.createBefore))}, nil
}

// create sends one item for each row. It returns an error if the call failed, or every item was unavailable.
func create(ctx context.Context, c *client.Client, rows []*claimedRow, items []*carillonv1.CreateJobRequest) error {
	results, err := c.BatchCreateJobs(ctx, &carillonv1.BatchCreateJobsRequest{Items: items})
	switch {
	case errors.Is(err, client.ErrInvalid) && len(rows) > 1:
		// One item can make the whole request invalid, for example by having too many parts. Halving the batch isolates it.
		for _, r := range rows {
			r.ownsDeadline = r.ownsDeadline && createdNothing(err)
		}
		half := len(rows) / 2
		return cmp.Or(create(ctx, c, rows[:half], items[:half]), create(ctx, c, rows[half:], items[half:]))
	case errors.Is(err, client.ErrInvalid):
		rows[0].outcome = rows[0].refused(err)
		return nil
	case err != nil: // even a denial is about the relay's credentials, and not about any row
		for _, r := range rows {
			r.outcome = r.postponed(err)
		}
		return err
	}
	unavailable := 0
	for i, result := range results {
		if result.Err != nil {
			rows[i].outcome = rows[i].refused(result.Err)
		}
		if isUnavailable(result.Err) {
			unavailable++
		}
	}
	if unavailable == len(rows) {
		return results[0].Err
	}
	return nil
}

// refused returns the outcome of a row whose own item has failed.
func (r *claimedRow) refused(err error) outcome {
	switch {
	case errors.Is(err, client.ErrCreateDeadline):
		return outcome{state: Ambiguous, reason: ambiguousReason}
	case errors.Is(err, client.ErrInvalid), errors.Is(err, client.ErrPermissionDenied), errors.Is(err, client.ErrAlreadyExists):
		return outcome{state: Parked, reason: reasonOf(err), clearsDeadline: r.ownsDeadline && createdNothing(err)}
	}
	return r.postponed(err)
}

// postponed returns the outcome of a row that is to be sent again.
func (r *claimedRow) postponed(err error) outcome {
	delay := min(lastRetryDelay, firstRetryDelay<<min(max(r.tries, 0), 16))
	if failed, ok := errors.AsType[*client.Error](err); ok {
		delay = max(delay, failed.RetryAfter.Round(firstRetryDelay))
	}
	return outcome{state: Pending, reason: reasonOf(err), delay: delay, clearsDeadline: r.ownsDeadline && createdNothing(err)}
}

// probe sends a create whose deadline has long passed. Like a real one it needs credentials and a quorum, but it creates nothing
// and puts no row at risk of becoming ambiguous. Any decision about the item counts as success.
func probe(ctx context.Context, c *client.Client, tenant, queue string) error {
	results, err := c.BatchCreateJobs(ctx, &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{{
		Job: &carillonv1.JobSpec{Tenant: tenant, Queue: queue}, IdempotencyKey: jobid.NewKey(), CreateBefore: timestamppb.New(time.UnixMilli(1)),
	}}})
	if err != nil {
		return err
	}
	if err = results[0].Err; isUnavailable(err) {
		return err
	}
	return nil
}

func createdNothing(err error) bool {
	failed, ok := errors.AsType[*client.Error](err)
	return ok && failed.CreatedNothing()
}

func isUnavailable(err error) bool {
	return errors.Is(err, client.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded)
}

// reasonOf returns an error's text in a form that every database can store.
func reasonOf(err error) string {
	text := strings.ToValidUTF8(strings.ReplaceAll(err.Error(), "\x00", `\x00`), "\uFFFD")
	return string(truncate.First([]byte(text), maxReasonBytes))
}
