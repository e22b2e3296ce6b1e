package rpc

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// prepareExchange leases job "done" and makes job "next" ready. It returns the exchange of one for the other.
func (s *scene) prepareExchange() *carillonv1.ExchangeRequest {
	lease := s.claimOne(&carillonv1.JobSpec{Id: "done"})
	s.create(&carillonv1.JobSpec{Id: "next", Schedule: in(0)})
	s.b.pass(1)
	return &carillonv1.ExchangeRequest{
		Items: []*carillonv1.CompleteItem{{
			ExecutionId: lease.ExecutionId, LeaseToken: lease.LeaseToken, Outcome: &carillonv1.CompleteItem_Succeeded{Succeeded: &carillonv1.Succeeded{}},
		}},
		Claim: &carillonv1.ClaimRequest{Worker: "w", ClaimId: "c", Queues: []string{"default"}},
	}
}

func TestAnExchangeCompletesAndClaimsOnce(t *testing.T) {
	s := newScene(t, 4)
	req := s.prepareExchange()
	req.Items = append(req.Items, &carillonv1.CompleteItem{})
	res := must(s.Exchange(t.Context(), req))
	if res.Results[0].GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED ||
		res.Results[1].GetError().GetCode() != "invalid_argument" || len(res.Claim.GetLeases()) != 1 {
		t.Errorf("got %v", res)
	}
	if again := must(s.Exchange(t.Context(), req)); !proto.Equal(again, res) {
		t.Errorf("the retry got %v, want %v", again, res)
	}
}

func TestAFailedClaimKeepsTheResultsOfItsExchange(t *testing.T) {
	s := newScene(t, 1)
	req := s.prepareExchange()
	s.b.failPoll = &shard.Overloaded{Reason: "too many polls", RetryAfter: time.Second}
	res := must(s.Exchange(t.Context(), req))
	if res.Results[0].GetError() != nil || res.Claim != nil || res.ClaimError.GetCode() != "resource_exhausted" {
		t.Errorf("got %v", res)
	}
}

func TestAPanicInThePollFailsOnlyItsExchange(t *testing.T) {
	g := newGuardedScene(t)
	g.b.onPoll = func(backend.PollRequest) { panic("bug") }
	g.as("worker", "POST /v1/workers/exchange", `{"claim":{"worker":"w","queues":["mail"]}}`, 500)
}

// stalledBackend never applies a batch of commands.
type stalledBackend struct{ *fakeBackend }

func (b stalledBackend) DoAll(ctx context.Context, cmds []shard.Command) []shard.Outcome {
	<-ctx.Done()
	return b.fakeBackend.DoAll(ctx, cmds)
}

func TestAStalledCompletionDoesNotWithholdLeases(t *testing.T) {
	for lease, want := range map[time.Duration]time.Duration{time.Minute: time.Second, time.Second: 250 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			s := newScene(t, 1)
			req, began := s.prepareExchange(), time.Now()
			req.Claim.Lease = durationpb.New(lease)
			res := must(withHandlers(must(assembleOn(stalledBackend{s.b}, Options{}))).Exchange(t.Context(), req))
			failed := res.Results[0].GetError()
			if time.Since(began) != want || len(res.Claim.GetLeases()) != 1 || failed.GetCode() != "unavailable" || failed.RetryAfter != nil {
				t.Errorf("got %v after %s, want a lease and an ambiguous error after %s", res, time.Since(began), want)
			}
		})
	}
}

func TestAnExchangeIsSuggestedAfterASmallFullClaim(t *testing.T) {
	s := newScene(t, 1)
	for i := range 257 + 256 + 1 {
		s.create(&carillonv1.JobSpec{Id: fmt.Sprint(i), Schedule: in(0)})
	}
	s.b.pass(1)
	for _, n := range []uint32{257, 256, 2} {
		res := must(s.Claim(t.Context(), &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"default"}, MaxExecutions: n}))
		if res.SuggestExchange != (n == 256) {
			t.Errorf("%d of %d leases: suggest_exchange is %t", len(res.Leases), n, res.SuggestExchange)
		}
	}
}

func TestAnExchangeIsGuardedAsAClaimAndItsItemsByTheirTokens(t *testing.T) {
	const exchange = "POST /v1/workers/exchange"
	g := newGuardedScene(t)
	g.plant("acme", "mail", "a")
	lease := g.claimAs("worker", "mail", "")[0]
	g.plant("acme", "mail", "b")
	other := g.claimAs("worker", "mail", "")[0]
	g.plant("acme", "mail", "c")
	body := fmt.Sprintf(`{"items":[{"executionId":%q,"leaseToken":%q,"succeeded":{}}],"claim":{"worker":"w","queues":["mail"]}}`,
		lease.ExecutionID, other.LeaseToken)
	g.as("worker2", exchange, body, 403)
	g.limited = true
	g.as("worker", exchange, body, 429)
	g.limited = false
	g.authenticated = func() { delete(g.callers, "worker") }
	res := g.as("worker", exchange, body, 200)
	if !strings.Contains(res, "was not issued") || !strings.Contains(res, "unauthenticated") || strings.Contains(res, marker) || len(g.b.released) != 1 {
		t.Errorf("with another lease's token and revoked credentials: %s, and released %v", res, g.b.released)
	}
}

func TestAnExchangeOverREST(t *testing.T) {
	const exchange = "POST /v1/workers/exchange"
	const body = `{"claim":{"worker":"w","queues":["default"],"payloadFormat":"PAYLOAD_FORMAT_JSON"}}`
	g := newGuardedScene(t)
	g.as("admin", "POST /v1/jobs", `{"schedule":{"delay":"0s"},"payloadJson":[7]}`, 200)
	g.b.pass(1)
	g.as("admin", exchange, `{}`, 400)
	largest := body + strings.Repeat(" ", 1<<20-len(body))
	g.as("admin", exchange, largest+" ", 413)
	if res := g.as("admin", exchange, largest, 200); !strings.Contains(res, `"payloadJson":[7]`) {
		t.Errorf("got %s", res)
	}
}

func TestAClaimPrefetchesWhatCanWait(t *testing.T) {
	s := newScene(t, 1)
	for i := range 5 {
		s.create(&carillonv1.JobSpec{Id: fmt.Sprint(i), Schedule: in(0)})
	}
	s.b.pass(1)
	req := &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"default"}, MaxExecutions: 7, Prefetch: 5}
	if res := must(s.Claim(t.Context(), req)); len(res.Leases) != 5 || !res.SuggestExchange {
		t.Errorf("%d leases, and suggest_exchange is %t although the free slots are filled", len(res.Leases), res.SuggestExchange)
	}
	for _, invalid := range []*carillonv1.ClaimRequest{{MaxExecutions: 2, Prefetch: 3}, {Prefetch: 1, Wait: durationpb.New(time.Second)}} {
		invalid.Worker, invalid.Queues = req.Worker, req.Queues
		if _, err := s.Claim(t.Context(), invalid); err == nil || !strings.Contains(err.Error(), "prefetch") {
			t.Errorf("%v fails with %v", invalid, err)
		}
	}
}
