package transport

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
)

// maxResponseMargin is the most by which the wait of a create ends before the caller's deadline.
const maxResponseMargin = time.Second

// thenWait serves a create that has a wait as two calls, CreateJob and then WaitJob. Each is authorized, limited, audited and measured
// as if it had come alone. Once the job exists the request succeeds, so that the caller gets its receipt.
func thenWait(create, wait call.Handler) call.Handler {
	return func(ctx context.Context, req proto.Message) (proto.Message, error) {
		res, err := create(ctx, req)
		request := req.(*carillonv1.CreateJobRequest)
		if err != nil || request.Wait == nil {
			return res, err
		}
		created := res.(*carillonv1.CreateJobResponse)
		poll := &carillonv1.WaitJobRequest{
			Id: created.Id, Tenant: created.Tenant, Wait: beforeDeadline(ctx, request.Wait), PayloadFormat: request.PayloadFormat,
			Incarnation: created.Incarnation, FollowReplacements: new(true),
		}
		request.Reset() // the wait returns the request's share of the memory budget
		c := call.From(ctx)
		c.Name, c.Warnings = "WaitJob", nil // the warnings of the create have been sent
		res, err = wait(ctx, poll)
		awaited, _ := res.(*carillonv1.WaitJobResponse)
		created.Finished, created.Execution = new(awaited.GetFinished()), awaited.GetExecution()
		if err != nil {
			created.WaitError = apierror.Item(err)
		}
		return created, nil
	}
}

// beforeDeadline shortens a wait so that the response arrives before the caller's deadline.
func beforeDeadline(ctx context.Context, wait *durationpb.Duration) *durationpb.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return wait
	}
	left := max(0, time.Until(deadline))
	return durationpb.New(min(wait.AsDuration(), left-min(left/4, maxResponseMargin)))
}
