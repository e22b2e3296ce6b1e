package client

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client/internal/jobtrace"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// CreateAndWait creates a one-shot job as [Client.CreateJob] does, and waits for it as
// [Client.WaitJob] does. A job that ends within 250 ms takes a single request.
//
//	receipt, e, err := c.CreateAndWait(ctx, client.Job{Queue: "images"}.Request())
//
// The wait lasts until ctx ends, or for req.Wait if that is set; any length is allowed.
// If only the wait fails, the receipt is returned with the error, and WaitJob continues
// the wait. Without a receipt, the error is that of [Client.Create].
func (c *Client) CreateAndWait(
	ctx context.Context, req *carillonv1.CreateJobRequest,
) (*carillonv1.JobReceipt, *carillonv1.Execution, error) {
	began := time.Now()
	res, err := c.createWithWait(ctx, req)
	if err != nil {
		return nil, nil, err
	}
	receipt := receiptOf(res)
	if err := refuseOwnKey(ctx, receipt); err != nil {
		return nil, nil, err
	}
	if res.GetFinished() {
		return receipt, res.GetExecution(), nil
	}
	rest := &carillonv1.WaitJobRequest{
		Id: receipt.Id, Tenant: receipt.Tenant, Incarnation: receipt.Incarnation, PayloadFormat: req.GetPayloadFormat(),
	}
	if req.GetWait() != nil {
		rest.Wait = durationpb.New(req.Wait.AsDuration() - time.Since(began))
	}
	e, err := c.WaitJob(ctx, rest)
	created := ambiguity{seen: true} // the error must not say that nothing was applied
	return receipt, cmp.Or(e, res.GetExecution()), created.correctCall(err)
}

// createWithWait creates a job and waits only briefly, so that the caller soon has the
// receipt.
func (c *Client) createWithWait(ctx context.Context, req *carillonv1.CreateJobRequest) (*carillonv1.CreateJobResponse, error) {
	schedule := req.GetJob().GetSchedule()
	if schedule.GetEvery() != nil || schedule.GetCron() != nil {
		return nil, fmt.Errorf("%w: a recurring job has no single result to wait for", ErrInvalid)
	}
	wait := firstPollWait
	if req.GetWait() != nil {
		wait = min(wait, max(0, req.Wait.AsDuration()))
	}
	create := &carillonv1.CreateJobRequest{
		Job: jobtrace.With(ctx, req.GetJob()), IdempotencyKey: req.GetIdempotencyKey(), CreateBefore: req.GetCreateBefore(),
		Wait: durationpb.New(wait), PayloadFormat: req.GetPayloadFormat(),
	}
	identify(create)
	res, err := unary(ctx, c, standard, c.jobs.CreateJob, create)
	return res, withIdentity(err, create)
}
