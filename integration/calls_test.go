package integration

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

const (
	// hangTimeout bounds the waits for processes and channels. It only guards against a hang, and is far longer than a busy machine needs.
	hangTimeout = 2 * time.Minute
	// callTimeout bounds one call, including a long poll of longestPoll.
	callTimeout = 90 * time.Second
	longestPoll = time.Minute
)

type method[Req, Res any] func(context.Context, *Req) (*Res, error)

// call makes a call that must succeed.
func call[Req, Res any](t *testing.T, m method[Req, Res], req *Req) *Res {
	t.Helper()
	res, err := tryPatiently(t, m, req)
	if err != nil {
		t.Fatalf("%T: %v", req, err)
	}
	return res
}

// tryPatiently is like try, but repeats the call when the server asks for that, as any client does. On a busy machine a cluster
// may hold an election or shed load at any time.
func tryPatiently[Req, Res any](t *testing.T, m method[Req, Res], req *Req) (res *Res, err error) {
	poll(func() bool {
		if res, err = try(m, req); isTemporary(err) {
			t.Logf("%T is repeated: %v", req, err)
		}
		return !isTemporary(err) && !hasUnavailableReport(res)
	})
	return res, err
}

// hasUnavailableReport reports whether res is the response to a batch of completions or heartbeats that must be repeated.
func hasUnavailableReport(res any) bool {
	var codes []string
	switch res := res.(type) {
	case *carillonv1.CompleteResponse:
		for _, r := range res.GetResults() {
			codes = append(codes, r.GetError().GetCode())
		}
	case *carillonv1.HeartbeatResponse:
		for _, r := range res.GetResults() {
			codes = append(codes, r.GetError().GetCode())
		}
	}
	return slices.Contains(codes, "unavailable")
}

// isTemporary reports whether err is a server's response that asks for the call to be repeated.
func isTemporary(err error) bool {
	failed, ok := errors.AsType[*connect.Error](err)
	if !ok || !rpcerror.IsResponse(err) {
		return false
	}
	return failed.Code() == connect.CodeUnavailable ||
		slices.ContainsFunc(failed.Details(), func(d *connect.ErrorDetail) bool { return d.Type == "carillon.v1.RetryHint" })
}

// try makes a call. It may be used on any goroutine.
func try[Req, Res any](m method[Req, Res], req *Req) (*Res, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return m(ctx, req)
}

// refused makes a call that must fail with code.
func refused[Req, Res any](t *testing.T, code connect.Code, m method[Req, Res], req *Req) error {
	t.Helper()
	res, err := tryPatiently(t, m, req)
	if err == nil {
		t.Fatalf("%T was accepted: %v; want %v", req, res, code)
	}
	if connect.CodeOf(err) != code {
		t.Fatalf("%T: %v; want %v", req, err, code)
	}
	return err
}

// detail is the detail of type T of an error; it must have one.
func detail[T proto.Message](t *testing.T, err error) T {
	t.Helper()
	if failed, ok := errors.AsType[*connect.Error](err); ok {
		for _, d := range rpcerror.Details(failed) {
			if found, ok := d.(T); ok {
				return found
			}
		}
	}
	var none T
	t.Fatalf("error %v has no detail %T", err, none)
	return none
}

// Short names for the helpers that most tests of this package use.
var await, poll, freeAddr = testwait.Until, testwait.Poll, testserver.Addr

func sleepUntil(at time.Time) { time.Sleep(time.Until(at)) }

func (s *server) queues() carillonv1connect.QueueServiceClient {
	return carillonv1connect.NewQueueServiceClient(testnet.RPCClient(s.http, s.url("")))
}

func (s *server) tenants() carillonv1connect.TenantServiceClient {
	return carillonv1connect.NewTenantServiceClient(testnet.RPCClient(s.http, s.url("")))
}

func (s *server) cluster() carillonv1connect.ClusterServiceClient {
	return carillonv1connect.NewClusterServiceClient(testnet.RPCClient(s.http, s.url("")))
}

func at(when time.Time) *carillonv1.Schedule {
	return &carillonv1.Schedule{When: &carillonv1.Schedule_At{At: timestamppb.New(when)}}
}

func in(d time.Duration) *carillonv1.Schedule {
	return &carillonv1.Schedule{When: &carillonv1.Schedule_Delay{Delay: durationpb.New(d)}}
}

// every is a grid through anchor.
func every(interval time.Duration, anchor time.Time) *carillonv1.Schedule {
	return &carillonv1.Schedule{When: &carillonv1.Schedule_Every{Every: &carillonv1.Every{
		Interval: durationpb.New(interval), Anchor: timestamppb.New(anchor),
	}}}
}

// soon is an instant in d, on the millisecond as the server keeps it.
func soon(d time.Duration) time.Time { return time.Now().Add(d).Truncate(time.Millisecond).UTC() }

// create accepts a job.
func (s *server) create(spec *carillonv1.JobSpec) *carillonv1.CreateJobResponse {
	s.t.Helper()
	return call(s.t, s.jobs().CreateJob, &carillonv1.CreateJobRequest{Job: spec})
}

// createMany accepts n jobs in batches: make gives the spec of each.
func (s *server) createMany(n int, make func(i int) *carillonv1.JobSpec) {
	s.t.Helper()
	for first := 0; first < n; first += 5000 {
		req := &carillonv1.BatchCreateJobsRequest{RequestId: rand.Text()}
		for i := first; i < min(n, first+5000); i++ {
			req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: make(i)})
		}
		await(s.t, "the batch is accepted", func() bool {
			for i, r := range call(s.t, s.jobs().BatchCreateJobs, req).GetResults() {
				if err := r.GetError(); err.GetCode() == "unavailable" || err.GetRetryAfter() != nil {
					return false
				} else if err != nil {
					s.t.Fatalf("create job %d: %v", first+i, err)
				}
			}
			return true
		})
	}
}

func (s *server) job(id string) *carillonv1.Job {
	s.t.Helper()
	return call(s.t, s.jobs().GetJob, &carillonv1.GetJobRequest{Id: id}).GetJob()
}

// update changes the fields present in patch.
func (s *server) update(id string, patch *carillonv1.JobPatch) *carillonv1.Job {
	s.t.Helper()
	return call(s.t, s.jobs().UpdateJob, &carillonv1.UpdateJobRequest{Id: id, Job: patch}).GetJob()
}

func (s *server) delete(id string) *carillonv1.Job {
	s.t.Helper()
	return call(s.t, s.jobs().DeleteJob, &carillonv1.DeleteJobRequest{Id: id}).GetJob()
}

func (s *server) execution(id string) *carillonv1.Execution {
	s.t.Helper()
	return call(s.t, s.executions().GetExecution, &carillonv1.GetExecutionRequest{Id: id}).GetExecution()
}

// claim leases at most n executions of the queue, waiting for the first.
func (s *server) claim(worker, queue string, n uint32, wait time.Duration) []*carillonv1.Lease {
	s.t.Helper()
	return call(s.t, s.workers().Claim, &carillonv1.ClaimRequest{
		Worker: worker, Queues: []string{queue}, MaxExecutions: n, Wait: durationpb.New(wait),
	}).GetLeases()
}

// claimOne waits for one execution of the queue.
func (s *server) claimOne(worker, queue string) *carillonv1.Lease {
	s.t.Helper()
	leases := s.claim(worker, queue, 1, longestPoll)
	if len(leases) != 1 {
		s.t.Fatalf("worker %s waited for queue %s and got %v", worker, queue, leases)
	}
	return leases[0]
}

// claimForAnHour is like claimOne, but overrides a job's short lease, so that the test can take its time.
func (s *server) claimForAnHour(worker, queue string) *carillonv1.Lease {
	s.t.Helper()
	leases := call(s.t, s.workers().Claim, &carillonv1.ClaimRequest{
		Worker: worker, Queues: []string{queue}, Wait: durationpb.New(longestPoll), Lease: durationpb.New(time.Hour),
	}).GetLeases()
	if len(leases) != 1 {
		s.t.Fatalf("worker %s waited for queue %s and got %v", worker, queue, leases)
	}
	return leases[0]
}

// nothing says that the queue has nothing to give now.
func (s *server) nothing(queue string) {
	s.t.Helper()
	if leases := s.claim("nobody", queue, 10, 0); len(leases) != 0 {
		s.t.Fatalf("queue %s gave %v; want nothing", queue, leases)
	}
}

// Reports of a worker on a lease.

func succeeded(l *carillonv1.Lease, worker, result string) *carillonv1.CompleteExecutionRequest {
	return &carillonv1.CompleteExecutionRequest{
		Id: l.GetExecutionId(), LeaseToken: l.GetLeaseToken(), Worker: worker,
		Outcome: &carillonv1.CompleteExecutionRequest_Succeeded{Succeeded: &carillonv1.Succeeded{Result: []byte(result)}},
	}
}

func failed(l *carillonv1.Lease, worker, why string) *carillonv1.CompleteExecutionRequest {
	return &carillonv1.CompleteExecutionRequest{
		Id: l.GetExecutionId(), LeaseToken: l.GetLeaseToken(), Worker: worker,
		Outcome: &carillonv1.CompleteExecutionRequest_Failed{Failed: &carillonv1.Failed{Error: why}},
	}
}

func released(l *carillonv1.Lease, worker string) *carillonv1.CompleteExecutionRequest {
	return &carillonv1.CompleteExecutionRequest{
		Id: l.GetExecutionId(), LeaseToken: l.GetLeaseToken(), Worker: worker,
		Outcome: &carillonv1.CompleteExecutionRequest_Released{Released: &carillonv1.Released{}},
	}
}

// complete reports and requires the execution to go to state.
func (s *server) complete(req *carillonv1.CompleteExecutionRequest, want carillonv1.ExecutionState) {
	s.t.Helper()
	if got := call(s.t, s.workers().CompleteExecution, req).GetState(); got != want {
		s.t.Fatalf("completed %s: %v; want %v", req.GetId(), got, want)
	}
}

// heartbeat asks what the holder of a lease is to do.
func (s *server) heartbeat(l *carillonv1.Lease, worker string) *carillonv1.HeartbeatResult {
	s.t.Helper()
	return call(s.t, s.workers().Heartbeat, &carillonv1.HeartbeatRequest{Worker: worker, Items: []*carillonv1.HeartbeatItem{
		{ExecutionId: l.GetExecutionId(), LeaseToken: l.GetLeaseToken()},
	}}).GetResults()[0]
}

// history is all pages of a job's history.
func (s *server) history(tenant, id string) *carillonv1.GetJobHistoryResponse {
	s.t.Helper()
	all := &carillonv1.GetJobHistoryResponse{}
	req := &carillonv1.GetJobHistoryRequest{Tenant: tenant, Id: id}
	for {
		page := call(s.t, s.jobs().GetJobHistory, req)
		all.Executions = append(all.Executions, page.GetExecutions()...)
		all.Verdicts = append(all.Verdicts, page.GetVerdicts()...)
		all.LateAttempts = append(all.LateAttempts, page.GetLateAttempts()...)
		if req.PageToken = page.GetNextPageToken(); req.GetPageToken() == "" {
			return all
		}
	}
}

// onlyExecution is the one execution in a job's history.
func (s *server) onlyExecution(id string) *carillonv1.Execution {
	s.t.Helper()
	h := s.history("", id)
	if len(h.GetExecutions()) != 1 {
		s.t.Fatalf("job %s has %d executions, want one: %v", id, len(h.GetExecutions()), h)
	}
	return h.GetExecutions()[0]
}

// list is all pages of the executions that req asks for.
func (s *server) list(req *carillonv1.ListExecutionsRequest) []*carillonv1.Execution {
	s.t.Helper()
	var all []*carillonv1.Execution
	for {
		page := call(s.t, s.executions().ListExecutions, req)
		all = append(all, page.GetExecutions()...)
		if req.PageToken = page.GetNextPageToken(); req.GetPageToken() == "" {
			return all
		}
	}
}

func (s *server) backlog() *carillonv1.Backlog {
	s.t.Helper()
	return call(s.t, s.cluster().GetCluster, &carillonv1.GetClusterRequest{}).GetBacklog()
}

// States under short names.
const (
	leasedState    = carillonv1.ExecutionState_EXECUTION_STATE_LEASED
	readyState     = carillonv1.ExecutionState_EXECUTION_STATE_READY
	retryingState  = carillonv1.ExecutionState_EXECUTION_STATE_RETRYING
	succeededState = carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
	deadState      = carillonv1.ExecutionState_EXECUTION_STATE_DEAD
	cancelledState = carillonv1.ExecutionState_EXECUTION_STATE_CANCELLED
)
