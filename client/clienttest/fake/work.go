package fake

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// Short names of states.
const (
	waiting   = carillonv1.ExecutionState_EXECUTION_STATE_WAITING
	ready     = carillonv1.ExecutionState_EXECUTION_STATE_READY
	leased    = carillonv1.ExecutionState_EXECUTION_STATE_LEASED
	retrying  = carillonv1.ExecutionState_EXECUTION_STATE_RETRYING
	succeeded = carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
	dead      = carillonv1.ExecutionState_EXECUTION_STATE_DEAD
	cancelled = carillonv1.ExecutionState_EXECUTION_STATE_CANCELLED
)

type workerService struct{ *Server }

func (s workerService) Claim(
	ctx context.Context, req *carillonv1.ClaimRequest,
) (*carillonv1.ClaimResponse, error) {
	began := time.Now()
	until := began.Add(req.GetWait().AsDuration())
	for {
		leases, next, changed := s.grant(req)
		now := time.Now()
		if len(leases) == 0 && until.After(now) && s.tellCancel(req.GetWorker()) {
			return &carillonv1.ClaimResponse{ClaimId: req.GetClaimId(), HeartbeatNow: true}, nil
		}
		if len(leases) > 0 || !now.Before(until) {
			res := &carillonv1.ClaimResponse{Leases: leases, ClaimId: req.GetClaimId(), Waited: durationpb.New(now.Sub(began))}
			return res, nil
		}
		if next.IsZero() || next.After(until) {
			next = until
		}
		timer := time.NewTimer(next.Sub(now))
		select {
		case <-timer.C:
		case <-changed:
		case <-ctx.Done():
		}
		timer.Stop()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
}

// tellCancel reports whether one of the worker's executions has been cancelled. Each cancellation is reported only once.
func (s *Server) tellCancel(worker string) (told bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.executions {
		if e.GetState() == leased && e.GetWorker() == worker && e.GetCancelRequested() && !e.cancelTold {
			e.cancelTold, told = true, true
		}
	}
	return told
}

// grant leases ready executions, or returns the leases of a repeated claim. next is the time at which another execution
// becomes ready.
func (s *Server) grant(
	req *carillonv1.ClaimRequest,
) (leases []*carillonv1.Lease, next time.Time, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.executions {
		if e.GetState() == leased && req.GetClaimId() != "" && e.claimID == req.GetClaimId() {
			leases = append(leases, s.leaseOf(e))
		}
	}
	most := int(cmp.Or(req.GetMaxExecutions(), 1))
	if len(leases) > 0 {
		return leases[:min(len(leases), most)], next, s.changed
	}
	now := time.Now()
	// Recurring jobs append to the list during the loop.
	for i := 0; i < len(s.executions) && len(leases) < most; i++ {
		e := s.executions[i]
		if !s.claimable(e, req.GetQueues()) {
			continue
		}
		if e.dueAt.After(now) {
			if next.IsZero() || e.dueAt.Before(next) {
				next = e.dueAt
			}
			continue
		}
		s.lease(e, req, now)
		leases = append(leases, s.leaseOf(e))
	}
	return leases, next, s.changed
}

func (s *Server) claimable(e *execution, queues []string) bool {
	switch e.GetState() {
	case waiting, ready, retrying:
	default:
		return false
	}
	if e.job.GetState() != carillonv1.JobState_JOB_STATE_ACTIVE &&
		e.job.GetState() != carillonv1.JobState_JOB_STATE_EXHAUSTED {
		return false
	}
	for _, q := range queues {
		if q == e.GetQueue() {
			return true
		}
	}
	return false
}

func (s *Server) lease(e *execution, req *carillonv1.ClaimRequest, now time.Time) {
	s.fencing++
	e.fencing, e.claimID = s.fencing, req.GetClaimId()
	e.lease = cmp.Or(req.GetLease().AsDuration(), e.job.GetLease().AsDuration(), 30*time.Second)
	e.State, e.Worker, e.NextTime = leased, req.GetWorker(), nil
	e.Attempt++
	e.AttemptsTotal++
	e.Deadline = timestamppb.New(now.Add(e.lease))
	late := durationpb.New(now.Sub(e.GetNominalTime().AsTime()))
	if e.StartTime == nil {
		e.StartTime, e.Lateness = timestamppb.New(now), late
	}
	e.Attempts = append(e.Attempts, &carillonv1.Attempt{
		Number: e.GetAttempt(), FencingNumber: e.fencing, Worker: req.GetWorker(), StartTime: timestamppb.New(now),
		Lateness: late,
	})
	if e.job.pending == e {
		e.job.Runs++
		if next, ok := e.job.next(e.dueAt); ok {
			s.expect(e.job, next)
			e.job.showTimes(e.dueAt)
		} else {
			e.job.pending, e.job.NextTime = nil, nil
			e.job.State = carillonv1.JobState_JOB_STATE_EXHAUSTED
		}
	}
}

func (s *Server) leaseOf(e *execution) *carillonv1.Lease {
	l := &carillonv1.Lease{
		ExecutionId: e.GetId(), LeaseToken: fmt.Sprintf("token-%d", e.fencing), FencingNumber: e.fencing,
		JobId: e.GetJobId(), Tenant: e.GetTenant(), Queue: e.GetQueue(), Attempt: e.GetAttempt(),
		MaxAttempts: e.GetMaxAttempts(), NominalTime: e.GetNominalTime(), Deadline: e.GetDeadline(),
		LeaseLength: durationpb.New(e.lease), Payload: e.job.GetPayload(), ContentType: e.job.GetContentType(),
		PayloadRef: e.job.GetPayloadRef(), Headers: e.job.GetHeaders(), Priority: e.GetPriority(), Kind: e.GetKind(),
		JobVersion: e.GetJobVersion(), Progress: e.GetProgress(),
	}
	if e.payload != nil {
		l.Payload, l.PayloadRef = e.payload, ""
	}
	if e.contentType != nil {
		l.ContentType = *e.contentType
	}
	return l
}

// held returns the execution if it is leased under token, and otherwise nil. The caller must hold the lock.
func (s *Server) held(id, token string) *execution {
	for _, e := range s.executions {
		if e.GetId() == id && e.GetState() == leased && token == fmt.Sprintf("token-%d", e.fencing) {
			return e
		}
	}
	return nil
}

// Take ends an execution's lease as if it had expired. The worker loses the lease, and the execution becomes ready again.
func (s *Server) Take(executionID string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.executions {
		if e.GetId() == executionID && e.GetState() == leased {
			s.end(e, carillonv1.Outcome_OUTCOME_LOST, "")
			e.State, e.dueAt = ready, time.Now()
			s.wake()
		}
	}
}

// Execution returns the current state of an execution, or nil if it does not exist.
func (s *Server) Execution(id string) *carillonv1.Execution {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.executions {
		if e.GetId() == id {
			return proto.CloneOf(e.Execution)
		}
	}
	return nil
}

func (s workerService) Heartbeat(
	_ context.Context, req *carillonv1.HeartbeatRequest,
) (*carillonv1.HeartbeatResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	res := &carillonv1.HeartbeatResponse{}
	for _, item := range req.GetItems() {
		result := &carillonv1.HeartbeatResult{
			ExecutionId: item.GetExecutionId(), Status: carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_LOST,
		}
		if e := s.held(item.GetExecutionId(), item.GetLeaseToken()); e != nil {
			e.Deadline = timestamppb.New(time.Now().Add(e.lease))
			if item.Progress != nil {
				e.Progress = item.GetProgress()
			}
			result.Status, result.Deadline = carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_OK, e.GetDeadline()
			if e.GetCancelRequested() {
				result.Status = carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_CANCEL_REQUESTED
			}
		}
		res.Results = append(res.Results, result)
	}
	return res, nil
}

func (s workerService) Complete(
	_ context.Context, req *carillonv1.CompleteRequest,
) (*carillonv1.CompleteResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	res := &carillonv1.CompleteResponse{}
	for _, item := range req.GetItems() {
		result := &carillonv1.CompleteResult{ExecutionId: item.GetExecutionId()}
		state, err := s.complete(item)
		if err != nil {
			result.Result = &carillonv1.CompleteResult_Error{Error: itemError(err)}
		} else {
			result.Result = &carillonv1.CompleteResult_State{State: state}
		}
		res.Results = append(res.Results, result)
	}
	s.wake()
	return res, nil
}

// complete ends an attempt. The caller must hold the lock.
func (s *Server) complete(item *carillonv1.CompleteItem) (carillonv1.ExecutionState, error) {
	e := s.held(item.GetExecutionId(), item.GetLeaseToken())
	if e == nil {
		return 0, Fail(connect.CodeFailedPrecondition, "lease token is stale")
	}
	now := time.Now()
	if e.GetCancelRequested() {
		return s.completeCancelled(e, item)
	}
	switch o := item.GetOutcome().(type) {
	case *carillonv1.CompleteItem_Succeeded:
		if len(o.Succeeded.GetResult()) > 256<<10 {
			return 0, invalid("result", "must be at most 262144 bytes")
		}
		s.end(e, carillonv1.Outcome_OUTCOME_SUCCEEDED, "")
		e.State, e.Result, e.FinishTime = succeeded, o.Succeeded.GetResult(), timestamppb.New(now)
	case *carillonv1.CompleteItem_Failed:
		outcome := carillonv1.Outcome_OUTCOME_FAILED
		if o.Failed.GetNonRetryable() {
			outcome = carillonv1.Outcome_OUTCOME_FAILED_FINAL
		}
		s.end(e, outcome, o.Failed.GetError())
		s.failed(e, o.Failed, now)
	case *carillonv1.CompleteItem_Snoozed:
		until := o.Snoozed.GetUntil()
		if delay := o.Snoozed.GetDelay(); delay != nil {
			until = timestamppb.New(now.Add(delay.AsDuration()))
		}
		if !until.IsValid() || !until.AsTime().After(time.Unix(0, 0)) {
			return 0, invalid("snoozed.until", "is not a valid instant")
		}
		s.end(e, carillonv1.Outcome_OUTCOME_SNOOZED, "")
		e.State, e.dueAt, e.NextTime = retrying, until.AsTime(), until
	case *carillonv1.CompleteItem_Released:
		s.end(e, carillonv1.Outcome_OUTCOME_RELEASED, "")
		e.Attempt--
		e.State, e.dueAt = ready, now
	}
	return e.GetState(), nil
}

// completeCancelled ends a cancelled execution regardless of the reported outcome, even a success.
func (s *Server) completeCancelled(e *execution, item *carillonv1.CompleteItem) (carillonv1.ExecutionState, error) {
	outcome, err := carillonv1.Outcome_OUTCOME_CANCELLED, error(nil)
	if item.GetSucceeded() != nil {
		outcome, err = carillonv1.Outcome_OUTCOME_LATE, Fail(connect.CodeFailedPrecondition, "the execution was cancelled")
	}
	s.end(e, outcome, "")
	e.State, e.FinishTime = cancelled, timestamppb.Now()
	return cancelled, err
}

func (s *Server) failed(e *execution, f *carillonv1.Failed, now time.Time) {
	e.Error = f.GetError()
	if f.GetNonRetryable() || e.GetAttempt() >= e.GetMaxAttempts() {
		e.State, e.FinishTime = dead, timestamppb.New(now)
		return
	}
	delay := cmp.Or(f.GetRetryAfter().AsDuration(), e.job.GetRetry().GetFirstDelay().AsDuration(), time.Second)
	e.State, e.dueAt, e.NextTime = retrying, now.Add(delay), timestamppb.New(now.Add(delay))
}

func (s *Server) end(e *execution, o carillonv1.Outcome, text string) {
	last := e.Attempts[len(e.Attempts)-1]
	last.EndTime, last.Outcome, last.Error = timestamppb.Now(), o, text
	e.Worker, e.Deadline = "", nil
}

func (s workerService) HeartbeatExecution(
	ctx context.Context, req *carillonv1.HeartbeatExecutionRequest,
) (*carillonv1.HeartbeatExecutionResponse, error) {
	res, err := s.Heartbeat(ctx, &carillonv1.HeartbeatRequest{Items: []*carillonv1.HeartbeatItem{{
		ExecutionId: req.GetId(), LeaseToken: req.GetLeaseToken(), Progress: req.Progress,
	}}})
	if err != nil {
		return nil, err
	}
	result := res.GetResults()[0]
	if result.GetStatus() == carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_LOST {
		return nil, Fail(connect.CodeFailedPrecondition, "lease token is stale")
	}
	return &carillonv1.HeartbeatExecutionResponse{
		Status: result.GetStatus(), Deadline: result.GetDeadline(),
	}, nil
}

func (s workerService) CompleteExecution(
	_ context.Context, req *carillonv1.CompleteExecutionRequest,
) (*carillonv1.CompleteExecutionResponse, error) {
	item := &carillonv1.CompleteItem{ExecutionId: req.GetId(), LeaseToken: req.GetLeaseToken()}
	switch o := req.GetOutcome().(type) {
	case *carillonv1.CompleteExecutionRequest_Succeeded:
		item.Outcome = &carillonv1.CompleteItem_Succeeded{Succeeded: o.Succeeded}
	case *carillonv1.CompleteExecutionRequest_Failed:
		item.Outcome = &carillonv1.CompleteItem_Failed{Failed: o.Failed}
	case *carillonv1.CompleteExecutionRequest_Snoozed:
		item.Outcome = &carillonv1.CompleteItem_Snoozed{Snoozed: o.Snoozed}
	case *carillonv1.CompleteExecutionRequest_Released:
		item.Outcome = &carillonv1.CompleteItem_Released{Released: o.Released}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	state, err := s.complete(item)
	if err != nil {
		return nil, err
	}
	s.wake()
	return &carillonv1.CompleteExecutionResponse{State: state}, nil
}

type executionService struct {
	*Server
	carillonv1connect.UnimplementedExecutionServiceHandler
}

func (s executionService) GetExecution(
	_ context.Context, req *carillonv1.GetExecutionRequest,
) (*carillonv1.GetExecutionResponse, error) {
	e := s.Execution(req.GetId())
	if e == nil {
		return nil, Fail(connect.CodeNotFound, fmt.Sprintf("execution %q not found", req.GetId()))
	}
	return &carillonv1.GetExecutionResponse{Execution: e}, nil
}

func (s executionService) ListExecutions(
	_ context.Context, req *carillonv1.ListExecutionsRequest,
) (*carillonv1.ListExecutionsResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := req
	var all []*carillonv1.Execution
	for _, e := range s.executions {
		if e.GetTenant() == orDefault(r.GetTenant()) && (r.GetState() == 0 || r.GetState() == e.GetState()) &&
			(r.GetJobId() == "" || r.GetJobId() == e.GetJobId()) && (r.GetQueue() == "" || r.GetQueue() == e.GetQueue()) &&
			(r.GetKind() == 0 || r.GetKind() == e.GetKind()) &&
			(r.GetDeadBefore() == nil && r.GetErrorContains() == "" || e.died(r.GetDeadBefore(), r.GetErrorContains())) {
			listed := proto.CloneOf(e.Execution)
			listed.Result = nil
			all = append(all, listed)
		}
	}
	res := &carillonv1.ListExecutionsResponse{}
	res.Executions, res.NextPageToken = page(all, r.GetPageSize(), r.GetPageToken())
	return res, nil
}

func (s executionService) CancelExecution(
	_ context.Context, req *carillonv1.CancelExecutionRequest,
) (*carillonv1.CancelExecutionResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.executions {
		if e.GetId() != req.GetId() {
			continue
		}
		switch e.GetState() {
		case leased:
			e.CancelRequested = true
			s.wake()
		case waiting, ready, retrying:
			e.State, e.Error, e.FinishTime = cancelled, req.GetReason(), timestamppb.Now()
		default:
			return nil, Fail(connect.CodeFailedPrecondition, "execution has ended")
		}
		return &carillonv1.CancelExecutionResponse{Execution: proto.CloneOf(e.Execution)}, nil
	}
	return nil, Fail(connect.CodeNotFound, fmt.Sprintf("execution %q not found", req.GetId()))
}

// died reports whether e is a dead letter whose error contains text and, unless before is nil, that finished before then.
func (e *execution) died(before *timestamppb.Timestamp, text string) bool {
	return e.GetState() == dead && strings.Contains(e.GetError(), text) &&
		(before == nil || e.GetFinishTime().AsTime().Before(before.AsTime()))
}

// eachDead calls f for each dead letter that is listed in ids or matches filter, and returns a finished task with the counts.
func (s *Server) eachDead(
	id string, ids []string, filter *carillonv1.DeadLetterFilter, f func(*execution),
) *carillonv1.Task {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := &carillonv1.Task{Id: id, Finished: true, CreateTime: timestamppb.Now(), UpdateTime: timestamppb.Now()}
	for _, e := range s.executions {
		if e.GetState() != dead {
			continue
		}
		named := false
		for _, id := range ids {
			named = named || id == e.GetId()
		}
		t.SeenCount++
		if named || filter != nil && orDefault(filter.GetTenant()) == e.GetTenant() &&
			(filter.GetQueue() == "" || filter.GetQueue() == e.GetQueue()) &&
			(filter.GetJobId() == "" || filter.GetJobId() == e.GetJobId()) &&
			e.died(filter.GetDeadBefore(), filter.GetErrorContains()) {
			f(e)
			t.DoneCount++
		}
	}
	s.wake()
	return t
}

func (s executionService) RequeueDeadLetters(
	_ context.Context, req *carillonv1.RequeueDeadLettersRequest,
) (*carillonv1.RequeueDeadLettersResponse, error) {
	r := req
	t := s.eachDead(r.GetRequestId(), r.GetExecutionIds(), r.GetFilter(), func(e *execution) {
		e.State, e.dueAt, e.FinishTime = ready, time.Now(), nil
		e.MaxAttempts += e.job.GetRetry().GetMaxAttempts()
		e.requeue(r)
	})
	return &carillonv1.RequeueDeadLettersResponse{Task: t}, nil
}

// requeue applies a request's overrides to e, and records the requeue in its history.
func (e *execution) requeue(r *carillonv1.RequeueDeadLettersRequest) {
	entry := &carillonv1.Requeue{
		Time: timestamppb.Now(), AfterAttempt: e.GetAttempt(), By: r.GetRequestedBy(), RequestId: r.GetRequestId(),
		PayloadChanged: r.Payload != nil, ContentTypeChanged: r.ContentType != nil,
	}
	if to := r.GetToQueue(); to != "" && to != e.GetQueue() {
		entry.FromQueue, entry.ToQueue, e.Queue = e.GetQueue(), to, to
	}
	if r.Payload != nil {
		e.payload = r.Payload
	}
	if r.ContentType != nil {
		e.contentType = r.ContentType
	}
	e.Requeues, e.RequeuesTotal = append(e.Requeues, entry), e.GetRequeuesTotal()+1
}

func (s executionService) PurgeDeadLetters(
	_ context.Context, req *carillonv1.PurgeDeadLettersRequest,
) (*carillonv1.PurgeDeadLettersResponse, error) {
	r := req
	request := r.GetRequestId() + " " + strings.Join(r.GetExecutionIds(), " ")
	s.mu.Lock()
	first := s.purges[request]
	s.mu.Unlock()
	if first != nil && r.GetRequestId() != "" {
		return &carillonv1.PurgeDeadLettersResponse{Task: first}, nil
	}
	gone := make(map[*execution]bool)
	t := s.eachDead(r.GetRequestId(), r.GetExecutionIds(), r.GetFilter(), func(e *execution) { gone[e] = true })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.purges[request] = t
	kept := s.executions[:0:0]
	for _, e := range s.executions {
		if !gone[e] {
			kept = append(kept, e)
		}
	}
	s.executions = kept
	return &carillonv1.PurgeDeadLettersResponse{Task: t}, nil
}
