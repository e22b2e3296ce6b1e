package rpc

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/eventlog"
	"github.com/carillon-scheduler/carillon/internal/query"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const defaultResultWait = 30 * time.Second

// resultWait checks how long a call may wait for a result.
func (v *violations) resultWait(wait *durationpb.Duration, def time.Duration) time.Duration {
	return time.Duration(v.duration("wait", wait, def, 0, maxWait)) * time.Millisecond
}

// releaseMemory returns a validated request's share of the memory budget before a wait. Its known fields are small, and the
// others are dropped.
func releaseMemory(ctx context.Context, req proto.Message) {
	req.ProtoReflect().SetUnknown(nil)
	callOf(ctx).releaseBody()
}

func (s *activityService) waitJob(ctx context.Context, req *carillonv1.WaitJobRequest) (*carillonv1.WaitJobResponse, error) {
	var v violations
	ref := v.job(req.Id, req.Tenant)
	wait := v.resultWait(req.Wait, defaultResultWait)
	if err := v.err(); err != nil {
		return nil, err
	}
	releaseMemory(ctx, req)
	found, err := query.WaitJob(ctx, s.events, ref.key(), eventlog.Wait{Timeout: wait, Stop: s.stopping})
	if err != nil {
		return nil, err
	}
	res := &carillonv1.WaitJobResponse{Finished: query.HasEnded(found)}
	if found != nil {
		res.Execution = executionOf(found, fsm.ExecutionID(found), true)
	}
	return res, nil
}
