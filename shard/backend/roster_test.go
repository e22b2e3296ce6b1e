package backend

import (
	"fmt"
	"reflect"
	"testing"
)

func expect(t *testing.T, table *Roster, nowMS int64, want ...WorkerContact) {
	t.Helper()
	if got := table.Report(nowMS); got.Incomplete || !reflect.DeepEqual(got.Contacts, want) {
		t.Errorf("at %d: got %+v, want %+v", nowMS, got, want)
	}
}

func TestAWorkerExpiresAfterItsLastCall(t *testing.T) {
	var table Roster
	table.BeginClaim("w", []string{"b", "a"}, false, 1)
	table.Seen("", 1)
	table.Seen("w", WorkerExpiryMS)
	expect(t, &table, 2*WorkerExpiryMS-1, WorkerContact{Name: "w", Queues: []string{"a", "b"}, LastMS: WorkerExpiryMS})
	expect(t, &table, 2*WorkerExpiryMS)
}

func TestAWaitingClaimKeepsAWorkerInContact(t *testing.T) {
	var table Roster
	if !table.BeginClaim("w", []string{"a"}, true, 1) {
		t.Fatal("the claim does not count as waiting")
	}
	const later = 10 * WorkerExpiryMS
	expect(t, &table, later, WorkerContact{Name: "w", Queues: []string{"a"}, LastMS: later, WaitingClaims: 1})
	table.EndClaim("w", later)
	expect(t, &table, later+5, WorkerContact{Name: "w", Queues: []string{"a"}, LastMS: later})
}

func TestAQueueExpiresWhenItsWorkerClaimsOnlyFromOthers(t *testing.T) {
	var table Roster
	table.BeginClaim("w", []string{"old"}, false, 0)
	table.BeginClaim("w", []string{"new"}, false, WorkerExpiryMS-1)
	expect(t, &table, WorkerExpiryMS, WorkerContact{Name: "w", Queues: []string{"new", "old"}, LastMS: WorkerExpiryMS - 1})
	table.BeginClaim("w", []string{"new"}, false, WorkerExpiryMS)
	expect(t, &table, WorkerExpiryMS, WorkerContact{Name: "w", Queues: []string{"new"}, LastMS: WorkerExpiryMS})
}

func TestAFullTableSaysSoAndRecovers(t *testing.T) {
	var table Roster
	for i := range maxRosterNames / 2 {
		table.BeginClaim(fmt.Sprint(i), []string{"q"}, false, 1)
	}
	if table.Report(1).Incomplete {
		t.Error("a table at its limit is incomplete")
	}
	if table.BeginClaim("extra", []string{"q"}, true, 1) {
		t.Error("a claim beyond the limit was recorded")
	}
	table.BeginClaim("0", []string{"extra"}, false, 1)
	if got := table.Report(1); !got.Incomplete || len(got.Contacts) != maxRosterNames/2 || len(got.Contacts[0].Queues) != 1 {
		t.Errorf("incomplete is %v with %d workers, the first being %+v", got.Incomplete, len(got.Contacts), got.Contacts[0])
	}
	table.Seen("extra", 1+WorkerExpiryMS)
	expect(t, &table, 1+WorkerExpiryMS, WorkerContact{Name: "extra", LastMS: 1 + WorkerExpiryMS})
}
