package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s *workerService) claim(ctx context.Context, req *carillonv1.ClaimRequest) (*carillonv1.ClaimResponse, error) {
	poll, err := pollOf(req)
	if err != nil {
		return nil, err
	}
	caller, res := callerOf(ctx), &carillonv1.ClaimResponse{ClaimId: poll.ClaimID}
	poll.ClaimID = caller.owned(poll.ClaimID)
	granted, err := s.poll(ctx, poll)
	if errors.Is(err, backend.ErrHeartbeatNow) {
		res.HeartbeatNow = true
		return res, nil
	}
	if err == nil && len(granted) > 0 {
		err = caller.mayDeliver(ctx, poll.Queues)
	}
	if err != nil {
		s.poller.Release(granted)
		return nil, err
	}
	if ctx.Err() != nil {
		s.poller.Release(granted)
		return nil, ctx.Err()
	}
	// Leaders keep within the limit, except those of an older version during a rolling upgrade.
	if fit := fsm.LeasesWithin(granted, poll.MaxBytes); fit < len(granted) {
		s.poller.Release(granted[fit:])
		granted = granted[:fit]
	}
	payloads, err := query.Payloads(ctx, s.shards, granted)
	if err == nil {
		err = ctx.Err() // the caller may have left during the read
	}
	if err != nil {
		s.poller.Release(granted)
		return nil, fmt.Errorf("read payloads: %w", err)
	}
	delivered := 0
	for i, e := range granted {
		if payloads[i] == nil {
			s.dropWithoutPayload(ctx, e)
			continue
		}
		delivered = i + 1
		res.Leases = append(res.Leases, s.leaseOf(caller, e, *payloads[i]))
	}
	callOf(ctx).undelivered = func() { s.poller.Release(granted[:delivered]) }
	return res, nil
}

// dropWithoutPayload disposes of a lease whose payload is gone. If its job has just been deleted, releasing it cancels it. Any
// other execution would be claimed again at once, so its lease is left to expire, which counts as an attempt.
func (s *workerService) dropWithoutPayload(ctx context.Context, e *storagev1.Execution) {
	view, err := query.FindJob(ctx, s.shards, fsm.JobRef{Tenant: e.Tenant, JobID: e.JobId}, false)
	if err == nil && (view.Job.GetIncarnation() > e.Incarnation || view.State == storagev1.JobState_JOB_STATE_DELETED) {
		s.poller.Release([]*storagev1.Execution{e})
		return
	}
	s.log.Error("cannot deliver an execution because its payload is missing", slog.String("execution", fsm.ExecutionID(e)))
}

// poll records the worker, waits for work, and counts the claim as waiting meanwhile.
func (s *workerService) poll(ctx context.Context, poll backend.PollRequest) ([]*storagev1.Execution, error) {
	if s.roster.BeginClaim(poll.Worker, poll.Queues, poll.Wait > 0, s.clock.NowMS()) {
		defer func() { s.roster.EndClaim(poll.Worker, s.clock.NowMS()) }()
	}
	if poll.Wait > 0 {
		s.claims.add(poll.Queues, 1)
		defer s.claims.add(poll.Queues, -1)
	}
	return s.poller.Poll(ctx, poll)
}

// pollOf validates a claim.
func pollOf(req *carillonv1.ClaimRequest) (backend.PollRequest, error) {
	var v violations
	v.name("worker", req.Worker)
	v.key("claim_id", req.ClaimId)
	if n := len(req.Queues); n < 1 || n > maxClaimQueues {
		v.add("queues", "has %d queues; 1 to %d are allowed", n, maxClaimQueues)
	}
	for i, queue := range req.Queues {
		v.name(fmt.Sprintf("queues[%d]", i), queue)
	}
	v.weights(req.Weights, req.Queues)
	if req.MaxExecutions > maxClaim {
		v.add("max_executions", "is %d; at most %d are allowed", req.MaxExecutions, maxClaim)
	}
	if req.MaxBytes > maxClaimBytes {
		v.add("max_bytes", "is %d; at most %d are allowed", req.MaxBytes, maxClaimBytes)
	}
	poll := backend.PollRequest{
		ClaimID: req.ClaimId, Worker: req.Worker, Queues: req.Queues, Weights: req.Weights, Max: max(1, int(req.MaxExecutions)),
		MaxBytes: cmp.Or(int(req.MaxBytes), defaultClaimBytes),
		LeaseMS:  v.duration("lease", req.Lease, 0, minLease, maxLease),
		Wait:     time.Duration(v.duration("wait", req.Wait, 0, 0, maxWait)) * time.Millisecond,
		FirstTry: req.FirstTry || req.ClaimId == "",
	}
	if poll.ClaimID == "" {
		poll.ClaimID = newID()
	}
	return poll, v.err()
}

// weights validates the queue weights of a claim.
func (v *violations) weights(weights map[string]uint32, queues []string) {
	if len(weights) > len(queues) {
		v.add("weights", "has %d entries, more than the number of queues in the claim", len(weights))
		return
	}
	for _, queue := range slices.Sorted(maps.Keys(weights)) {
		switch weight := weights[queue]; {
		case !slices.Contains(queues, queue):
			v.add("weights", "has %q, which is not among the queues", queue)
		case weight < 1 || weight > maxShareWeight:
			v.add("weights", "has %d for queue %s; 1 to %d are allowed", weight, queue, maxShareWeight)
		}
	}
}

// leaseOf is a leased execution as its worker sees it.
func (s *workerService) leaseOf(caller *callerState, e *storagev1.Execution, payload []byte) *carillonv1.Lease {
	t, id := e.Template, fsm.ExecutionID(e)
	token := caller.signLease(leaseToken{shard: s.shards.ShardOf(e.Tenant, e.JobId), fencing: e.Fencing}, id)
	return &carillonv1.Lease{
		ExecutionId: id, LeaseToken: token.String(), FencingNumber: e.Fencing, JobId: e.JobId, Tenant: e.Tenant,
		Queue: t.GetQueue(), Attempt: e.Attempt, MaxAttempts: t.GetRetry().GetMaxAttempts(), NominalTime: timeOf(e.NominalMs),
		Deadline: timeOf(e.DeadlineMs), LeaseLength: durationOf(e.LeaseLengthMs), Payload: payload,
		ContentType: t.GetContentType(), PayloadRef: t.GetPayloadRef(), Headers: mapOf(t.GetHeaders()), Priority: t.GetPriority(),
		Kind: carillonv1.ExecutionKind(e.Kind), JobVersion: e.JobVersion, Progress: e.Progress, Backoff: optionalDuration(fsm.BackoffMS(e)),
		AttemptTimeout: s.attemptTimeLeft(e),
	}
}

// attemptTimeLeft returns the time until a leased execution's attempt times out, or nil if it has no limit. The result is always
// positive, because a worker would read zero as no limit.
func (s *workerService) attemptTimeLeft(e *storagev1.Execution) *durationpb.Duration {
	if e.AttemptDeadlineMs == 0 {
		return nil
	}
	return durationOf(max(1, e.AttemptDeadlineMs-s.clock.NowMS()))
}

// holder identifies the lease that a worker refers to.
type holder struct {
	id      fsm.Identity
	shard   uint32
	fencing uint64
}

// holder checks an execution id and a lease token.
func (s *workerService) holder(caller *callerState, v *violations, idField, id, token string) holder {
	h := holder{id: v.execution(idField, id)}
	h.shard = s.shards.shardOfExecution(h.id)
	t, err := parseLeaseToken(token)
	switch {
	case token == "":
		v.add("lease_token", "is required")
	case err != nil:
		v.add("lease_token", "is not a lease token")
	case len(v.list) == 0 && t.shard != h.shard:
		// Fencing numbers are per shard, so a token from another shard could match this execution's lease by accident.
		v.add("lease_token", "belongs to a different execution")
	case len(v.list) == 0 && !caller.acceptsLease(t, id):
		v.add("lease_token", "was not issued by this cluster for this execution")
	}
	h.fencing = t.fencing
	return h
}

// execution checks an execution id.
func (v *violations) execution(field, id string) fsm.Identity {
	switch {
	case id == "":
		v.add(field, "is required")
		return fsm.Identity{}
	case len(id) > maxExecutionIDBytes:
		v.add(field, "has %d characters; at most %d are allowed", len(id), maxExecutionIDBytes)
		return fsm.Identity{}
	}
	identity, err := fsm.ParseExecutionID(id)
	var names violations
	names.name("", identity.Tenant)
	names.name("", identity.JobID)
	if names.optionalName("", identity.Discriminator); err != nil || len(names.list) > 0 {
		v.add(field, "is %q; it must be an execution id, such as default~report~1~s~1767225600000", id)
	}
	return identity
}

func (s *workerService) heartbeat(ctx context.Context, req *carillonv1.HeartbeatRequest) (*carillonv1.HeartbeatResponse, error) {
	var v violations
	v.batch(len(req.Items))
	v.optionalName("worker", req.Worker)
	if err := v.err(); err != nil {
		return nil, err
	}
	s.roster.Seen(req.Worker, s.clock.NowMS())
	caller := callerOf(ctx)
	beats := make([]*storagev1.Heartbeat, len(req.Items))
	shards := make([]uint32, len(req.Items))
	res := &carillonv1.HeartbeatResponse{Results: make([]*carillonv1.HeartbeatResult, len(req.Items))}
	for i, item := range req.Items {
		res.Results[i] = &carillonv1.HeartbeatResult{ExecutionId: item.GetExecutionId()}
		var v violations
		h := s.holder(caller, &v, "execution_id", item.GetExecutionId(), item.GetLeaseToken())
		beat := v.beat(h, item.GetExecutionId(), item)
		if err := v.err(); err != nil {
			res.Results[i].Error = itemError(err)
			continue
		}
		beats[i], shards[i] = beat, h.shard
	}
	all := chunks(len(beats), func(i int) (chunkKey, int, bool) {
		if beats[i] == nil {
			return chunkKey{}, 0, false
		}
		return chunkKey{shard: shards[i]}, beats[i].SizeVT(), true
	})
	s.shards.proposeChunks(ctx, all, func(c *chunk) *storagev1.Command {
		cmd := newCommand(ctx)
		items := make([]*storagev1.Heartbeat, len(c.items))
		for k, i := range c.items {
			items[k] = beats[i]
		}
		cmd.Heartbeats = &storagev1.Heartbeats{Items: items}
		return cmd
	}, func(i int, item fsm.Item, err error) { beatResult(res.Results[i], item, err) })
	return res, nil
}

// beat translates a heartbeat.
func (v *violations) beat(h holder, id string, item interface {
	GetProgress() []byte
}) *storagev1.Heartbeat {
	beat := &storagev1.Heartbeat{ExecutionId: id, Fencing: h.fencing}
	switch item := item.(type) {
	case *carillonv1.HeartbeatItem:
		beat.HasProgress = item != nil && item.Progress != nil
		beat.ExtendMs = v.duration("extend", item.GetExtend(), 0, minLease, maxLease)
	case *carillonv1.HeartbeatExecutionRequest:
		beat.HasProgress = item.Progress != nil
		beat.ExtendMs = v.duration("extend", item.Extend, 0, minLease, maxLease)
	}
	beat.Progress = item.GetProgress()
	v.size("progress", len(beat.Progress), maxProgressBytes)
	return beat
}

// beatResult converts the result of one heartbeat into the status that tells the worker what to do.
func beatResult(out *carillonv1.HeartbeatResult, item fsm.Item, err error) {
	switch {
	case err != nil:
		out.Error = itemError(err)
	case item.Refusal == nil && item.CancelRequested:
		out.Status, out.Deadline = carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_CANCEL_REQUESTED, timeOf(item.DeadlineMS)
	case item.Refusal == nil:
		out.Status, out.Deadline = carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_OK, timeOf(item.DeadlineMS)
	case item.Refusal.Code == fsm.FailedPrecondition, item.Refusal.Code == fsm.NotFound:
		out.Status = carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_LOST
	default:
		out.Error = itemError(refusalError(item.Refusal))
	}
}

func (s *workerService) heartbeatExecution(
	ctx context.Context, req *carillonv1.HeartbeatExecutionRequest,
) (*carillonv1.HeartbeatExecutionResponse, error) {
	var v violations
	v.optionalName("worker", req.Worker)
	h := s.holder(callerOf(ctx), &v, "id", req.Id, req.LeaseToken)
	beat := v.beat(h, req.Id, req)
	if err := v.err(); err != nil {
		return nil, err
	}
	s.roster.Seen(req.Worker, s.clock.NowMS())
	cmd := newCommand(ctx)
	cmd.Heartbeats = &storagev1.Heartbeats{Items: []*storagev1.Heartbeat{beat}}
	items, err := s.shards.proposeItems(ctx, h.shard, cmd, 1)
	if err != nil {
		return nil, err
	}
	var out carillonv1.HeartbeatResult
	beatResult(&out, items[0], nil)
	switch {
	case out.Status == carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_LOST:
		return nil, connect.NewError(connect.CodeFailedPrecondition, errors.New("the lease is lost: stop working on this execution"))
	case out.Error != nil:
		return nil, refusalError(items[0].Refusal)
	}
	return &carillonv1.HeartbeatExecutionResponse{Status: out.Status, Deadline: out.Deadline}, nil
}
