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

// failHead fails the next execution of the queue "ledger" permanently, and returns its id.
func (s realServer) failHead(wantJob string) string {
	s.t.Helper()
	ctx, api := s.t.Context(), carillonv1connect.NewWorkerServiceClient(testnet.RPCClient(http.DefaultClient, "http://"+s.Addr))
	res, err := api.Claim(ctx, &carillonv1.ClaimRequest{
		Worker: "w", Queues: []string{"ledger"}, MaxExecutions: 1, Wait: durationpb.New(30 * time.Second),
	})
	if err != nil || len(res.Leases) != 1 || res.Leases[0].JobId != wantJob {
		s.t.Fatalf("claimed %v, %v; want %s", res, err, wantJob)
	}
	lease := res.Leases[0]
	if _, err := api.CompleteExecution(ctx, &carillonv1.CompleteExecutionRequest{
		Id: lease.ExecutionId, LeaseToken: lease.LeaseToken,
		Outcome: &carillonv1.CompleteExecutionRequest_Failed{Failed: &carillonv1.Failed{NonRetryable: true}},
	}); err != nil {
		s.t.Fatal(err)
	}
	return lease.ExecutionId
}

// stall creates a sequence whose head is a dead letter that blocks two jobs, and returns the id of that.
func (s realServer) stall(key string) string {
	for _, id := range []string{"open", "deposit", "close"} {
		s.must("jobs", "create", "--queue", "ledger", "--sequence-key", key, "--id", id)
	}
	s.Advance(time.Second)
	return s.failHead("{" + key + "}open")
}

func TestAQueueAndItsDeadLettersNameTheBlockedJobs(t *testing.T) {
	s := startReal(t)
	a, _ := s.stall("a"), s.stall("b")
	s.prints("", "queues list", exit.OK, `ledger .* 2 +4 +2 +-\n`, "stalled a sequence in queue ledger")
	s.prints("", "queues get ledger", exit.OK, `blocked +4\nstalled sequences +2\n`, "--state blocked --queue ledger")
	s.prints("", "executions get "+a, exit.OK, `blocks +2 jobs: .a.deposit, .a.close\n`)
	s.prints("", "executions list --sequence-key a", exit.OK, `\A.*\n.*open.*dead.*\n.*deposit.*\n.*close.*\n\z`)
	if out := s.prints("", "dead-letters list --sequence-key a", exit.OK, "blocks 2 jobs"); strings.Contains(out, "{b}") {
		t.Error("another sequence is listed")
	}

	s.prints("", "dead-letters purge --dry-run --all", exit.OK, `would be purged +2\nwould be released +4 jobs`)
	s.prints("", "dead-letters purge --dry-run "+a, exit.OK, `would be released +2 jobs: .a.deposit, .a.close\n`)
	s.prints("", "dead-letters purge "+a, exit.OK, `releases 2 jobs: .a.deposit, .a.close`)
	s.prints("", "dead-letters purge --all", exit.OK, `releases 2 jobs: .b.deposit, .b.close`)
}

func TestARequeueByKeyRunsOneSequenceInOrder(t *testing.T) {
	s := startReal(t)
	s.stall("other")
	ids := []string{"{a}open", "{a}deposit", "{a}close"}
	for _, id := range ids {
		s.must(words("jobs create --queue ledger --sequence-key a --sequence-on-failure continue --id " + id)...)
		s.Advance(time.Second)
		s.failHead(id)
	}
	s.prints("", "dead-letters requeue --sequence-key a", exit.OK, `requeued +3\n`)
	for _, id := range ids {
		s.failHead(id)
	}
}

func TestAnExportAndAPruneNameTheBlockedJobsThatTheySkip(t *testing.T) {
	s := startReal(t)
	s.must(words("jobs create --sequence-key a --label team=x --id open --at 2035-01-01T00:00:00Z")...)
	s.must(words("jobs create --sequence-key a --label team=x --id close")...)
	s.stall("b")
	s.prints("", "jobs export", exit.OK, `omits 3 jobs`)
	for _, filter := range []string{"-l team=x", "--prefix {a}", "--queue default"} {
		s.prints("", "jobs export "+filter, exit.OK, `omits 1 job: .a.close;`)
	}
	s.prints("jobs: []", "apply -f - --prune --allow-empty -l team=x --dry-run", exit.OK, `releases 1 job: .a.close;`)
	s.prints("jobs: []", "apply -f - --prune --allow-empty -l team=x", exit.OK, `releases 1 job: .a.close;`, "1 deleted")
}
