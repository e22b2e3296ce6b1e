package cli

import (
	"net/http"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

func TestAnAtMostOnceJobIsSetShownAndExplained(t *testing.T) {
	s := startReal(t)
	s.prints("", "jobs create --id other --in 1h --at-most-once --max-attempts 3", exit.OK, "retry.max_attempts has no effect")
	s.prints("", "jobs update other --at-most-once=false", exit.OK, `retry +3 attempts`)
	s.prints("", "jobs update other --at-most-once", exit.OK, `at most once +yes`, "retry.max_attempts has no effect")
	s.prints("", "jobs create --id charge --at-most-once", exit.OK)
	s.prints("", "jobs get charge -o json", exit.OK, `"atMostOnce": +true`)
	s.Advance(time.Second)

	workers := carillonv1connect.NewWorkerServiceClient(testnet.RPCClient(http.DefaultClient, "http://"+s.Addr))
	claim := func(id string) *carillonv1.Lease {
		res, err := workers.Claim(t.Context(), &carillonv1.ClaimRequest{
			Worker: "w", ClaimId: id, Queues: []string{"default"}, Wait: durationpb.New(time.Minute),
		})
		if err != nil || len(res.Leases) != 1 {
			t.Fatalf("claimed %v, %v", res, err)
		}
		return res.Leases[0]
	}
	release := func(l *carillonv1.Lease, unstarted bool) {
		_, err := workers.CompleteExecution(t.Context(), &carillonv1.CompleteExecutionRequest{
			Id: l.ExecutionId, LeaseToken: l.LeaseToken,
			Outcome: &carillonv1.CompleteExecutionRequest_Released{Released: &carillonv1.Released{Unstarted: unstarted}},
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	release(claim("first"), true)
	l := claim("second")
	if !l.AtMostOnce || !l.LastChance || l.MaxAttempts != 1 || claim("second").LeaseToken != l.LeaseToken {
		t.Fatalf("the lease is %v, or a resent claim got another", l)
	}
	s.prints("", "jobs explain charge", exit.OK, `only\s+attempt`)
	release(l, false)
	s.prints("", "executions get "+l.ExecutionId, exit.OK, `state +dead`, `at most once +yes`, "released unfinished")
	s.prints("", "jobs explain charge", exit.OK, `at\s+most\s+once`, "dead-letters requeue")
	s.prints("", "executions retry "+l.ExecutionId, exit.Precondition, "requeue")
}
