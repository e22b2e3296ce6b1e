package integration

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// awaitEntry records an entry, runs meanwhile during the long poll for it, and returns the finished entry.
func (s *server) awaitEntry(l *carillonv1.Lease, item *carillonv1.RecordJournalItem, meanwhile func()) *carillonv1.JournalEntry {
	s.t.Helper()
	item.ExecutionId, item.LeaseToken = l.GetExecutionId(), l.GetLeaseToken()
	call(s.t, s.journals().RecordJournal, &carillonv1.RecordJournalRequest{Items: []*carillonv1.RecordJournalItem{item}})
	var res *carillonv1.AwaitJournalResponse
	polled := make(chan error, 1)
	go func() {
		var err error
		res, err = tryPatiently(s.t, s.journals().AwaitJournal, &carillonv1.AwaitJournalRequest{
			Id: item.ExecutionId, LeaseToken: item.LeaseToken, Names: []string{item.Name}, Wait: durationpb.New(longestPoll),
		})
		polled <- err
	}()
	meanwhile()
	if err := <-polled; err != nil || len(res.GetEntries()) != 1 {
		s.t.Fatalf("the wait for %q at %s gave %v, %v", item.Name, s.addr, res, err)
	}
	return res.Entries[0]
}

func TestAWorkerAwaitsItsJournalThroughAnyNode(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "1")
	sender := f.nodes[0]
	sender.create(&carillonv1.JobSpec{Id: "order", Queue: "orders", Schedule: in(0)})
	lease := sender.claimForAnHour("w", "orders")
	if lease.GetLevel() < 5 {
		t.Errorf("the first lease of a new cluster has the level %d", lease.GetLevel())
	}
	for i, s := range f.nodes {
		name := fmt.Sprint("approval-", i)
		wait := &carillonv1.RecordJournalItem_Wait{Wait: &carillonv1.JournalWait{Signals: []string{name}}}
		entry := s.awaitEntry(lease, &carillonv1.RecordJournalItem{Name: name, Entry: wait}, func() {
			call(t, sender.journals().SignalJob, &carillonv1.SignalJobRequest{Id: "order", Name: name, Payload: []byte(name)})
		})
		if string(entry.GetResult()) != name {
			t.Errorf("the wait at node %d gave %v", i+1, entry)
		}
		sleep := &carillonv1.RecordJournalItem_Sleep{Sleep: &carillonv1.JournalSleep{Duration: durationpb.New(20 * time.Millisecond)}}
		entry = s.awaitEntry(lease, &carillonv1.RecordJournalItem{Name: fmt.Sprint("sleep-", i), Entry: sleep}, func() {})
		if entry.GetFinishTime().AsTime().Before(entry.GetDeadline().AsTime()) {
			t.Errorf("the sleep at node %d ended early: %v", i+1, entry)
		}
	}
}
