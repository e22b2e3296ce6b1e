package integration

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

func (s *server) journals() carillonv1connect.JournalServiceClient {
	return carillonv1connect.NewJournalServiceClient(testnet.RPCClient(s.http, s.url("")))
}

// chargeAndWait records the durable step "charge" with a result, and a wait for the signal "approved".
func (s *server) chargeAndWait(l *carillonv1.Lease, result string) (charge, wait *carillonv1.RecordJournalResult) {
	s.t.Helper()
	items := []*carillonv1.RecordJournalItem{
		{Name: "charge", Entry: &carillonv1.RecordJournalItem_Run{Run: &carillonv1.JournalRun{Result: []byte(result)}}},
		{Name: "approval", Entry: &carillonv1.RecordJournalItem_Wait{Wait: &carillonv1.JournalWait{Signals: []string{"approved"}}}},
	}
	for _, item := range items {
		item.ExecutionId, item.LeaseToken = l.GetExecutionId(), l.GetLeaseToken()
	}
	results := call(s.t, s.journals().RecordJournal, &carillonv1.RecordJournalRequest{Items: items}).GetResults()
	return results[0], results[1]
}

func (s *server) loadJournal(l *carillonv1.Lease) *carillonv1.LoadJournalResponse {
	s.t.Helper()
	res := call(s.t, s.journals().LoadJournal, &carillonv1.LoadJournalRequest{Id: l.GetExecutionId(), LeaseToken: l.GetLeaseToken()})
	res.Status = nil // it changes with the time and with signals
	return res
}

func TestAWaitingJobRestoredFromAnArchiveKeepsItsJournalAndReceivesASignal(t *testing.T) {
	parallel(t)
	site := newArchiveSite(t)
	old := site.startNode("--shards", "1")
	old.create(&carillonv1.JobSpec{Id: "order", Queue: "orders", Schedule: in(0)})
	first := old.claimForAnHour("w", "orders")
	old.chargeAndWait(first, "payment 1")
	journal := old.loadJournal(first)
	old.complete(&carillonv1.CompleteExecutionRequest{
		Id: first.GetExecutionId(), LeaseToken: first.GetLeaseToken(),
		Outcome: &carillonv1.CompleteExecutionRequest_Snoozed{Snoozed: &carillonv1.Snoozed{Awaits: []string{"approval"}}},
	}, carillonv1.ExecutionState_EXECUTION_STATE_RETRYING)
	old.awaitRecoveryPoint(time.Now())
	old.kill()

	for name, restore := range map[string]struct {
		flags  []string
		shards int
	}{"same shards": {nil, 1}, "more shards": {[]string{"--shards", "2"}, 2}} {
		t.Run(name, func(t *testing.T) {
			c := newRestoreTarget(t)
			c.must(append(site.command("restore", "--at", "latest", "--data", c.dir), restore.flags...)...)
			c.start()
			if preview := c.quarantine("status"); preview.GetSuspended() != 1 {
				t.Errorf("the preview does not count the waiting job: %v", preview)
			}
			c.quarantine("release", "--as", "run", "--yes")
			if e := c.execution(first.GetExecutionId()); e.GetSuspension().GetName() != "approval" {
				t.Fatalf("the job no longer waits: %v", e)
			}

			call(t, c.journals().SignalJob, &carillonv1.SignalJobRequest{Id: "order", Name: "approved", Payload: []byte("true")})
			second := c.claimForAnHour("w", "orders")
			if got := c.loadJournal(second); !second.GetHasJournal() || !proto.Equal(got, journal) {
				t.Errorf("the lease %v has the journal %v, want %v", second, got, journal)
			}
			charge, wait := c.chargeAndWait(second, "payment 2")
			if string(charge.GetEntry().GetResult()) != "payment 1" || string(wait.GetEntry().GetResult()) != "true" {
				t.Errorf("the charge is %v, and the wait is %v", charge, wait)
			}
			c.complete(&carillonv1.CompleteExecutionRequest{
				Id: second.GetExecutionId(), LeaseToken: second.GetLeaseToken(),
				Outcome: &carillonv1.CompleteExecutionRequest_Succeeded{Succeeded: &carillonv1.Succeeded{}},
			}, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
			c.wantClean(restore.shards, 1)
		})
	}
}
