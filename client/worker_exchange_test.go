package client_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// exchangeServer is a node with a backlog.
type exchangeServer struct {
	*faulty.Server
	client *client.Client
	ids    []string
	// refusal, if set, fails exchanges before they are applied. respond, if set, runs afterwards.
	refusal error
	respond func(context.Context, *carillonv1.ExchangeResponse) error
}

func withBacklog(t *testing.T, n int, test func(*testing.T, *exchangeServer)) {
	in(t, func(t *testing.T, server *faulty.Server, c *client.Client) {
		s := &exchangeServer{Server: server, client: c, ids: jobs(t, c, n)}
		s.After(func(ctx context.Context, call faulty.Call) error {
			if res, ok := call.Response.(*carillonv1.ExchangeResponse); ok && s.respond != nil {
				return s.respond(ctx, res)
			}
			return nil
		})
		test(t, s)
	})
}

// drain runs ten slots until all jobs have succeeded, each in one attempt. Handlers take 10 ms, except the first few.
func (s *exchangeServer) drain(t *testing.T, result []byte, first ...time.Duration) {
	t.Helper()
	var started, running atomic.Int32
	claimed := map[string]bool{}
	s.Before(func(_ context.Context, call faulty.Call) error {
		req, _ := call.Request.(*carillonv1.ClaimRequest)
		if exchange, ok := call.Request.(*carillonv1.ExchangeRequest); ok {
			if s.refusal != nil {
				return s.refusal
			}
			req = exchange.Claim
		}
		if req != nil {
			if req.FirstTry && claimed[req.ClaimId] || int32(req.MaxExecutions)+running.Load() > 10 {
				t.Errorf("with %d handlers running, and sent before: %t, the claim is %v", running.Load(), claimed[req.ClaimId], req)
			}
			claimed[req.ClaimId] = true
		}
		return nil
	})
	defer work(t, s.client, client.WorkerConfig{Prefetch: -1}, func(context.Context, *client.Execution) ([]byte, error) {
		running.Add(1)
		defer running.Add(-1)
		takes := 10 * time.Millisecond
		if n := int(started.Add(1)); n <= len(first) {
			takes = first[n-1]
		}
		time.Sleep(takes)
		return result, nil
	})()
	for _, id := range s.ids {
		if e := until(t, s.Server, id, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED); e.GetAttempt() != 1 {
			t.Errorf("%s took %d attempts", id, e.GetAttempt())
		}
	}
	synctest.Wait() // stopping the worker before it has the last response would make it send those completions again
	if int(started.Load()) != len(s.ids) {
		t.Errorf("%d handlers ran for %d jobs", started.Load(), len(s.ids))
	}
}

func (s *exchangeServer) wantExchanges(t *testing.T, want int) {
	t.Helper()
	if got := s.Calls("Exchange"); got != want {
		t.Errorf("%d exchanges, want %d", got, want)
	}
}

func TestABusyWorkerMakesOneCallPerBatch(t *testing.T) {
	withBacklog(t, 50, func(t *testing.T, s *exchangeServer) {
		s.drain(t, nil)
		s.wantExchanges(t, 5)
		if n := s.Calls("Complete"); n != 0 {
			t.Errorf("%d batches of completions besides those of the exchanges", n)
		}
	})
}

func TestASplitBatchIsJoinedIfHandlersAreFasterThanExchanges(t *testing.T) {
	withBacklog(t, 53, func(t *testing.T, s *exchangeServer) {
		s.respond = func(context.Context, *carillonv1.ExchangeResponse) error {
			time.Sleep(15 * time.Millisecond)
			return nil
		}
		s.drain(t, nil, time.Millisecond, time.Millisecond, time.Millisecond)
		s.wantExchanges(t, 6) // one of three completions, and five of ten
	})
}

func TestLargeResultsAreNotExchanged(t *testing.T) {
	withBacklog(t, 10, func(t *testing.T, s *exchangeServer) {
		s.drain(t, make([]byte, 26<<10))
		s.wantExchanges(t, 0)
	})
}

func TestAWorkerStopsExchangingWhereThatIsRefused(t *testing.T) {
	for _, code := range []connect.Code{connect.CodeUnimplemented, connect.CodePermissionDenied, connect.CodeResourceExhausted} {
		withBacklog(t, 50, func(t *testing.T, s *exchangeServer) {
			s.refusal = faulty.Fail(code, "refused")
			s.drain(t, nil)
			s.wantExchanges(t, 1)
		})
	}
}

func TestAFailedExchangeLosesNoLeaseAndRepeatsNoWork(t *testing.T) {
	unavailable := &carillonv1.ItemError{Code: "unavailable"}
	for name, respond := range map[string]func(context.Context, *carillonv1.ExchangeResponse) error{
		"lost response": func(context.Context, *carillonv1.ExchangeResponse) error {
			return faulty.Fail(connect.CodeUnavailable, "lost")
		},
		"no response": func(ctx context.Context, _ *carillonv1.ExchangeResponse) error { <-ctx.Done(); return ctx.Err() },
		"no results":  func(_ context.Context, res *carillonv1.ExchangeResponse) error { res.Results = nil; return nil },
		"failed claim": func(_ context.Context, res *carillonv1.ExchangeResponse) error {
			res.Claim, res.ClaimError = nil, unavailable
			return nil
		},
		"failed item": func(_ context.Context, res *carillonv1.ExchangeResponse) error {
			res.Results[0].Result = &carillonv1.CompleteResult_Error{Error: unavailable}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBacklog(t, 30, func(t *testing.T, s *exchangeServer) {
				s.respond = respond
				s.drain(t, nil)
			})
		})
	}
}

func TestAClosedGateStopsClaimsButNotCompletions(t *testing.T) {
	withBacklog(t, 2, func(t *testing.T, s *exchangeServer) {
		open := true
		gate := func(ctx context.Context, _ int) int {
			if !open {
				<-ctx.Done()
			}
			open = false
			return 1
		}
		defer work(t, s.client, client.WorkerConfig{Gate: gate}, func(context.Context, *client.Execution) ([]byte, error) { return nil, nil })()
		time.Sleep(51 * time.Millisecond)
		if claims, completes := s.Calls("Claim"), s.Calls("Complete"); claims != 1 || completes != 1 {
			t.Errorf("%d claims and %d completions, want one of each", claims, completes)
		}
	})
}

func TestShutdownReleasesTheLeasesOfAnInterruptedExchange(t *testing.T) {
	withBacklog(t, 2, func(t *testing.T, s *exchangeServer) {
		s.respond = func(ctx context.Context, _ *carillonv1.ExchangeResponse) error { <-ctx.Done(); return ctx.Err() }
		stop := work(t, s.client, client.WorkerConfig{Concurrency: 1}, func(context.Context, *client.Execution) ([]byte, error) { return nil, nil })
		synctest.Wait()
		s.wantExchanges(t, 1)
		stop()
		first, second := s.Execution(s.ids[0]).GetState(), s.Execution(s.ids[1]).GetState()
		if first != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED || second != carillonv1.ExecutionState_EXECUTION_STATE_READY {
			t.Errorf("the executions are %s and %s", first, second)
		}
	})
}
