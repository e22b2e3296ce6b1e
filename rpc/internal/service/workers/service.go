// Package workers implements WorkerService and ExchangeService: claims, heartbeats and completions. It also has the
// calls of StepService and JournalService that a lease token authorizes.
package workers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	"github.com/carillon-scheduler/carillon/internal/api/routing"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// Service has a method for each call. It is safe for concurrent use.
type Service struct {
	Shards propose.Client
	Poller backend.Poller
	Clock  backend.Clock
	// Claims is updated here and read by queues.Service.
	Claims *backend.ClaimsWaiting
	// Roster is updated here and read by activity.Service.
	Roster   *backend.Roster
	Logs     LogIntake
	Level    *propose.LevelGate
	Children ChildPreparer
	Log      *slog.Logger
	// Journals wakes the calls of AwaitJournal. Stopping, which may be nil, is closed when the node begins to shut down.
	Journals *backend.JournalWatcher
	Stopping <-chan struct{}
}

// claim tracks a claim from validation to its response.
type claim struct {
	// id is the claim id as the worker knows it.
	id   string
	poll backend.PollRequest
	// received is when the request arrived.
	received time.Time

	granted []*storagev1.Execution
	err     error
	// home is the store that the worker should call next, or empty.
	home string
}

func newClaim(ctx context.Context, poll backend.PollRequest) *claim {
	c := &claim{id: poll.ClaimID, poll: poll, received: time.Now()}
	c.poll.ClaimID = guard.CallerOf(ctx).Owned(c.id)
	c.poll.OnHome = func(store string) { c.home = store }
	return c
}

func (s *Service) Claim(ctx context.Context, req *carillonv1.ClaimRequest) (*carillonv1.ClaimResponse, error) {
	var v validate.Violations
	c := newClaim(ctx, parseClaim(&v, req))
	if err := v.Err(); err != nil {
		return nil, err
	}
	s.poll(ctx, c)
	return s.deliver(ctx, c)
}

// deliver makes the response to a claim that has polled, and releases the leases that it cannot include.
func (s *Service) deliver(ctx context.Context, c *claim) (*carillonv1.ClaimResponse, error) {
	caller, res := guard.CallerOf(ctx), &carillonv1.ClaimResponse{ClaimId: c.id}
	poll, granted, err := &c.poll, c.granted, c.err
	routing.WriteHome(call.From(ctx).Header, c.home)
	if errors.Is(err, backend.ErrHeartbeatNow) {
		res.HeartbeatNow = true
		return res, nil
	}
	if err == nil && len(granted) > 0 {
		err = caller.MayDeliver(ctx, poll.Queues)
	}
	if err != nil {
		s.Poller.Release(granted)
		return nil, err
	}
	if ctx.Err() != nil {
		s.Poller.Release(granted)
		return nil, ctx.Err()
	}
	// Each leader keeps within the limit, but a retried claim collects the leases of all its earlier tries.
	if fit := fsm.LeasesWithin(granted, poll.MaxBytes); fit < len(granted) {
		s.Poller.Release(granted[fit:])
		granted = granted[:fit]
	}
	if poll.Prefetch > 0 {
		granted = prefetchedLast(granted)
	}
	level := uint32(bound.BaseLevel)
	if len(granted) > 0 && s.Level.KnownToHave(ctx, bound.MaxLevel) {
		level = bound.MaxLevel
	}
	payloads, err := reads.Payloads(ctx, s.Shards, granted)
	if err == nil {
		err = ctx.Err() // the caller may have left during the read
	}
	if err != nil {
		s.Poller.Release(granted)
		return nil, fmt.Errorf("read payloads: %w", err)
	}
	delivered := 0
	res.Leases = slices.Grow(res.Leases, len(granted))
	for i, e := range granted {
		if payloads[i] == nil {
			s.dropWithoutPayload(ctx, e)
			continue
		}
		delivered = i + 1
		lease := s.LeaseOf(caller, e, *payloads[i])
		lease.Level = level
		res.Leases = append(res.Leases, lease)
	}
	res.Waited = s.waited(c)
	res.SuggestExchange = len(granted) >= max(1, poll.Slots()) && poll.Slots() <= maxSuggestedClaim
	call.From(ctx).Undelivered = func() { s.Poller.Release(repeatable(granted[:delivered])) }
	return res, nil
}

// prefetchedLast returns the leases in the order in which the worker should start them. Those of different shards arrive in any order.
func prefetchedLast(leases []*storagev1.Execution) []*storagev1.Execution {
	return slices.SortedStableFunc(slices.Values(leases), func(a, b *storagev1.Execution) int {
		return cmp.Compare(spec.PrefetchWaitMS(a), spec.PrefetchWaitMS(b))
	})
}

// waitedGrain rounds ClaimResponse.waited down, so that the response to a claim that finds work at once does not have it.
const waitedGrain = 100 * time.Millisecond

// waited returns for how long c had been waiting when its oldest lease was granted. It is nil if that is no time at all, as for the
// leases of an earlier try.
func (s *Service) waited(c *claim) *durationpb.Duration {
	if len(c.granted) == 0 {
		return nil
	}
	elapsed := time.Since(c.received).Milliseconds()
	now, age := s.Clock.NowMS(), int64(0)
	for _, e := range c.granted {
		age = max(age, now-e.LeasedMs)
	}
	waited := max(0, elapsed-age)
	return convert.OptionalDuration(waited - waited%waitedGrain.Milliseconds())
}

// repeatable omits the leases that may start only once. A response that seems undelivered may still reach a worker that has closed only
// its side of the connection, so those are left to a retry of the claim.
func repeatable(leases []*storagev1.Execution) []*storagev1.Execution {
	return slices.DeleteFunc(slices.Clone(leases), spec.StartsOnce)
}

// dropWithoutPayload disposes of a lease whose payload is gone. If its job has just been deleted, releasing it cancels it. Any
// other execution would be claimed again at once, so its lease is left to expire, which counts as an attempt.
func (s *Service) dropWithoutPayload(ctx context.Context, e *storagev1.Execution) {
	view, err := reads.FindJob(ctx, s.Shards, keys.JobRef{Tenant: e.Tenant, JobID: e.JobId}, false)
	if err == nil && (view.Job.GetIncarnation() > e.Incarnation || view.State == storagev1.JobState_JOB_STATE_DELETED) {
		s.Poller.Release([]*storagev1.Execution{e})
		return
	}
	s.Log.Error("cannot deliver an execution because its payload is missing", slog.String("execution", keys.ExecutionID(e)))
}

// poll records the worker, waits for work, and counts the claim as waiting meanwhile. It may run on any goroutine.
func (s *Service) poll(ctx context.Context, c *claim) {
	poll := &c.poll
	if s.Roster.BeginClaim(poll.Worker, poll.Queues, poll.Wait > 0, s.Clock.NowMS()) {
		defer func() { s.Roster.EndClaim(poll.Worker, s.Clock.NowMS()) }()
	}
	if poll.Wait > 0 {
		s.Claims.Add(poll.Queues, 1)
		defer s.Claims.Add(poll.Queues, -1)
	}
	// A retry keeps its size, so that it finds all leases of the first try.
	if poll.Prefetch > 0 && poll.FirstTry && !s.Level.KnownToHave(ctx, bound.PrefetchLevel) {
		poll.Max, poll.Prefetch = poll.Slots(), 0
	}
	if poll.Max > 0 {
		c.granted, c.err = s.Poller.Poll(ctx, *poll)
	}
}

// parseClaim validates a claim.
func parseClaim(v *validate.Violations, req *carillonv1.ClaimRequest) backend.PollRequest {
	v.Name("worker", req.Worker)
	v.Key("claim_id", req.ClaimId)
	if n := len(req.Queues); n < 1 || n > limits.MaxClaimQueues {
		v.Add("queues", "has %d queues; 1 to %d are allowed", n, limits.MaxClaimQueues)
	}
	for i, queue := range req.Queues {
		if !validate.IsName(queue) {
			v.Name(fmt.Sprintf("queues[%d]", i), queue)
		}
	}
	parseWeights(v, req.Weights, req.Queues)
	if req.MaxExecutions > limits.MaxClaim {
		v.Add("max_executions", "is %d; at most %d are allowed", req.MaxExecutions, limits.MaxClaim)
	}
	if req.MaxBytes > limits.MaxClaimBytes {
		v.Add("max_bytes", "is %d; at most %d are allowed", req.MaxBytes, limits.MaxClaimBytes)
	}
	poll := backend.PollRequest{
		ClaimID: req.ClaimId, Worker: req.Worker, Queues: req.Queues, Weights: req.Weights, Max: max(1, int(req.MaxExecutions)),
		MaxBytes: cmp.Or(int(req.MaxBytes), limits.DefaultClaimBytes),
		LeaseMS:  v.Duration("lease", req.Lease, 0, joboption.Lease.Duration.Min, joboption.Lease.Duration.Max),
		Wait:     time.Duration(v.Duration("wait", req.Wait, 0, 0, limits.MaxWait)) * time.Millisecond,
		FirstTry: req.FirstTry || req.ClaimId == "", Prefetch: int(req.Prefetch),
	}
	if poll.Prefetch > poll.Max {
		v.Add("prefetch", "is %d, but it is a part of max_executions, which is %d", poll.Prefetch, poll.Max)
	}
	if poll.Prefetch > 0 && poll.Wait > 0 {
		v.Add("prefetch", "must be 0 in a claim that waits")
	}
	if poll.ClaimID == "" {
		poll.ClaimID = propose.NewID()
	}
	return poll
}

// parseWeights validates the queue weights of a claim.
func parseWeights(v *validate.Violations, weights map[string]uint32, queues []string) {
	if len(weights) > len(queues) {
		v.Add("weights", "has %d entries, more than the number of queues in the claim", len(weights))
		return
	}
	for _, queue := range slices.Sorted(maps.Keys(weights)) {
		switch weight := weights[queue]; {
		case !slices.Contains(queues, queue):
			v.Add("weights", "has %q, which is not among the queues", queue)
		case weight < 1 || weight > limits.MaxShareWeight:
			v.Add("weights", "has %d for queue %s; 1 to %d are allowed", weight, queue, limits.MaxShareWeight)
		}
	}
}

// LeaseOf is a leased execution as its worker sees it.
func (s *Service) LeaseOf(caller *guard.Caller, e *storagev1.Execution, payload []byte) *carillonv1.Lease {
	t, id := e.Template, keys.ExecutionID(e)
	token := caller.SignLease(guard.LeaseToken{Shard: s.Shards.Current().First().ShardOf(e.Tenant, e.JobId), Fencing: e.Fencing}, id)
	return &carillonv1.Lease{
		ExecutionId: id, LeaseToken: token.String(), FencingNumber: e.Fencing, JobId: e.JobId, Tenant: e.Tenant,
		Queue: t.GetQueue(), Attempt: e.Attempt, MaxAttempts: spec.RetryOf(e).GetMaxAttempts(), NominalTime: convert.Time(e.NominalMs),
		Deadline: convert.Time(e.DeadlineMs), LeaseLength: convert.Duration(e.LeaseLengthMs), Payload: payload,
		ContentType: t.GetContentType(), PayloadRef: t.GetPayloadRef(), Headers: convert.Map(t.GetHeaders()), Priority: t.GetPriority(),
		Kind: carillonv1.ExecutionKind(e.Kind), JobVersion: e.JobVersion, Progress: e.Progress, Backoff: convert.OptionalDuration(spec.BackoffMS(e)),
		AttemptTimeout: s.attemptTimeLeft(e), HasJournal: e.HasJournal, UncountedAttempts: e.BudgetBase, ReceivedOrder: e.ReceivedOrder,
		KeyScope: rows.KeyScope(e), AtMostOnce: spec.StartsOnce(e), LastChance: spec.IsLastChance(e),
		Recurring: !e.OneShot && e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
	}
}

// attemptTimeLeft returns the time until a leased execution's attempt times out, or nil if it has no limit. The result is always
// positive, because a worker would read zero as no limit.
func (s *Service) attemptTimeLeft(e *storagev1.Execution) *durationpb.Duration {
	if e.AttemptDeadlineMs == 0 {
		return nil
	}
	return convert.Duration(max(1, e.AttemptDeadlineMs-spec.PrefetchWaitMS(e)-s.Clock.NowMS()))
}

// holder identifies the lease that a worker refers to.
type holder struct {
	id      keys.Identity
	shard   uint32
	fencing uint64
}

// holder checks an execution id and a lease token.
func (s *Service) holder(caller *guard.Caller, v *validate.Violations, idField, id, token string) holder {
	h := holder{id: v.Execution(idField, id)}
	m := s.Shards.Current()
	h.shard = m.ShardOf(h.id.Tenant, h.id.JobID)
	t, err := guard.ParseLeaseToken(token)
	switch {
	case token == "":
		v.Add("lease_token", "is required")
	case err != nil:
		v.Add("lease_token", "is not a lease token")
	case len(v.List) == 0 && t.Shard != m.OriginalOf(h.shard):
		// Fencing numbers are per shard, so a token from another shard could match this execution's lease by accident.
		v.Add("lease_token", "belongs to a different execution")
	case len(v.List) == 0 && !caller.AcceptsLease(t, id):
		v.Add("lease_token", "was not issued by this cluster for this execution")
	}
	h.fencing = t.Fencing
	return h
}

func (s *Service) Heartbeat(ctx context.Context, req *carillonv1.HeartbeatRequest) (*carillonv1.HeartbeatResponse, error) {
	var v validate.Violations
	v.Batch(len(req.Items))
	v.OptionalName("worker", req.Worker)
	if err := v.Err(); err != nil {
		return nil, err
	}
	s.Roster.Seen(req.Worker, s.Clock.NowMS())
	caller, logs := guard.CallerOf(ctx), s.newLogReader()
	beats := make([]*storagev1.Heartbeat, len(req.Items))
	shards := make([]uint32, len(req.Items))
	res := &carillonv1.HeartbeatResponse{Results: make([]*carillonv1.HeartbeatResult, len(req.Items))}
	for i, item := range req.Items {
		res.Results[i] = &carillonv1.HeartbeatResult{ExecutionId: item.GetExecutionId()}
		var v validate.Violations
		h := s.holder(caller, &v, "execution_id", item.GetExecutionId(), item.GetLeaseToken())
		beat := parseBeat(&v, h, item.GetExecutionId(), item)
		if err := v.Err(); err != nil {
			res.Results[i].Error = apierror.Item(err)
			continue
		}
		beat.Logs = logs.read(ctx, h, item.GetLogs())
		beats[i], shards[i] = beat, h.shard
	}
	all := propose.Chunks(len(beats), func(i int) (propose.ChunkKey, int, bool) {
		if beats[i] == nil {
			return propose.ChunkKey{}, 0, false
		}
		return propose.ChunkKey{Shard: shards[i]}, chunkSize(beats[i].SizeVT(), beats[i].Logs), true
	})
	s.Shards.ProposeChunks(ctx, all, func(c *propose.Chunk) *storagev1.Command {
		cmd := call.NewCommand(ctx)
		items := make([]*storagev1.Heartbeat, len(c.Items))
		for k, i := range c.Items {
			items[k] = beats[i]
		}
		cmd.Heartbeats = &storagev1.Heartbeats{Items: items}
		return cmd
	}, func(i int, item result.Item, err error) { beatResult(res.Results[i], item, err) })
	return res, nil
}

// parseBeat translates a heartbeat.
func parseBeat(v *validate.Violations, h holder, id string, item interface {
	GetProgress() []byte
	GetWorkerEnforcesTimeout() bool
}) *storagev1.Heartbeat {
	beat := &storagev1.Heartbeat{ExecutionId: id, Fencing: h.fencing, WorkerEnforcesTimeout: item.GetWorkerEnforcesTimeout()}
	switch item := item.(type) {
	case *carillonv1.HeartbeatItem:
		beat.HasProgress = item != nil && item.Progress != nil
		beat.ExtendMs = v.Duration("extend", item.GetExtend(), 0, joboption.Lease.Duration.Min, joboption.Lease.Duration.Max)
	case *carillonv1.HeartbeatExecutionRequest:
		beat.HasProgress = item.Progress != nil
		beat.ExtendMs = v.Duration("extend", item.Extend, 0, joboption.Lease.Duration.Min, joboption.Lease.Duration.Max)
	}
	beat.Progress = item.GetProgress()
	v.Size("progress", len(beat.Progress), limits.MaxProgressBytes)
	return beat
}

// beatResult converts the result of one heartbeat into the status that tells the worker what to do.
func beatResult(out *carillonv1.HeartbeatResult, item result.Item, err error) {
	switch {
	case err != nil:
		out.Error = apierror.Item(err)
	case item.Refusal == nil && item.CancelRequested:
		out.Status, out.Deadline = carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_CANCEL_REQUESTED, convert.Time(item.DeadlineMS)
	case item.Refusal == nil:
		out.Status, out.Deadline = carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_OK, convert.Time(item.DeadlineMS)
	case item.Refusal.Code == result.FailedPrecondition, item.Refusal.Code == result.NotFound:
		out.Status = carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_LOST
	default:
		out.Error = apierror.Item(apierror.FromRefusal(item.Refusal))
	}
}

func (s *Service) HeartbeatExecution(
	ctx context.Context, req *carillonv1.HeartbeatExecutionRequest,
) (*carillonv1.HeartbeatExecutionResponse, error) {
	var v validate.Violations
	v.OptionalName("worker", req.Worker)
	h := s.holder(guard.CallerOf(ctx), &v, "id", req.Id, req.LeaseToken)
	beat := parseBeat(&v, h, req.Id, req)
	if err := v.Err(); err != nil {
		return nil, err
	}
	s.Roster.Seen(req.Worker, s.Clock.NowMS())
	logs := s.newLogReader()
	beat.Logs = logs.read(ctx, h, req.Logs)
	cmd := call.NewCommand(ctx)
	cmd.Heartbeats = &storagev1.Heartbeats{Items: []*storagev1.Heartbeat{beat}}
	items, err := s.Shards.ProposeItems(ctx, h.shard, cmd, 1)
	if err != nil {
		return nil, err
	}
	var out carillonv1.HeartbeatResult
	beatResult(&out, items[0], nil)
	switch {
	case out.Status == carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_LOST:
		return nil, connect.NewError(connect.CodeFailedPrecondition, "the lease is lost: stop working on this execution")
	case out.Error != nil:
		return nil, apierror.FromRefusal(items[0].Refusal)
	}
	return &carillonv1.HeartbeatExecutionResponse{Status: out.Status, Deadline: out.Deadline}, nil
}
