package cli

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

func TestACleanupTimeoutIsSetShownAndSkipped(t *testing.T) {
	s := startReal(t)
	s.prints("", "jobs create --id late --cleanup-timeout 31d", exit.Usage, "cleanup-timeout")
	s.prints("", "jobs create --id order --in 1h --cleanup-timeout 5m", exit.OK)
	s.prints("", "jobs update order --in 0s --cleanup-timeout 10m", exit.OK, `cleanup timeout +10m`)
	s.prints("", "jobs get order -o json", exit.OK, `"cleanupTimeout": +"600s"`)
	s.Advance(time.Second)
	workers := carillonv1connect.NewWorkerServiceClient(testnet.RPCClient(http.DefaultClient, "http://"+s.Addr))
	res, err := workers.Claim(t.Context(), &carillonv1.ClaimRequest{
		Worker: "w", Queues: []string{"default"}, Wait: durationpb.New(time.Minute),
	})
	if err != nil || len(res.Leases) != 1 {
		t.Fatalf("claimed %v, %v", res, err)
	}
	id := res.Leases[0].ExecutionId
	s.prints("", "executions cancel "+id, exit.OK, "cleanup ends by", `cancel +requested`)
	s.prints("", "executions get -o json "+id, exit.OK, "cleanupDeadline")
	s.prints("", "executions journal "+id, exit.OK, "cancellation")
	if out := s.must("executions", "cancel", "--skip-cleanup", id); strings.Contains(out, "cleanup ends by") {
		t.Errorf("the cleanup continues:\n%s", out)
	}
}
