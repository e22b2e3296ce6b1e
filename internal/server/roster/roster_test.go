package roster

import (
	"fmt"
	"reflect"
	"testing"
)

func expect(t *testing.T, table *Table, nowMS int64, want ...Contact) {
	t.Helper()
	if got := table.Report(nowMS); got.Incomplete || !reflect.DeepEqual(got.Contacts, want) {
		t.Errorf("at %d: got %+v, want %+v", nowMS, got, want)
	}
}

func TestAWorkerExpiresAfterItsLastCall(t *testing.T) {
	var table Table
	table.BeginClaim("w", []string{"b", "a"}, false, 1)
	table.Seen("", 1)
	table.Seen("w", ExpiryMS)
	expect(t, &table, 2*ExpiryMS-1, Contact{Name: "w", Queues: []string{"a", "b"}, LastMS: ExpiryMS})
	expect(t, &table, 2*ExpiryMS)
}

func TestAWaitingClaimKeepsAWorkerInContact(t *testing.T) {
	var table Table
	if !table.BeginClaim("w", []string{"a"}, true, 1) {
		t.Fatal("the claim does not count as waiting")
	}
	const later = 10 * ExpiryMS
	expect(t, &table, later, Contact{Name: "w", Queues: []string{"a"}, LastMS: later, WaitingClaims: 1})
	table.EndClaim("w", later)
	expect(t, &table, later+5, Contact{Name: "w", Queues: []string{"a"}, LastMS: later})
}

func TestAQueueExpiresWhenItsWorkerClaimsOnlyFromOthers(t *testing.T) {
	var table Table
	table.BeginClaim("w", []string{"old"}, false, 0)
	table.BeginClaim("w", []string{"new"}, false, ExpiryMS-1)
	expect(t, &table, ExpiryMS, Contact{Name: "w", Queues: []string{"new", "old"}, LastMS: ExpiryMS - 1})
	table.BeginClaim("w", []string{"new"}, false, ExpiryMS)
	expect(t, &table, ExpiryMS, Contact{Name: "w", Queues: []string{"new"}, LastMS: ExpiryMS})
}

func TestAFullTableSaysSoAndRecovers(t *testing.T) {
	var table Table
	for i := range MaxNames / 2 {
		table.BeginClaim(fmt.Sprint(i), []string{"q"}, false, 1)
	}
	if table.Report(1).Incomplete {
		t.Error("a table at its limit is incomplete")
	}
	if table.BeginClaim("extra", []string{"q"}, true, 1) {
		t.Error("a claim beyond the limit was recorded")
	}
	table.BeginClaim("0", []string{"extra"}, false, 1)
	if got := table.Report(1); !got.Incomplete || len(got.Contacts) != MaxNames/2 || len(got.Contacts[0].Queues) != 1 {
		t.Errorf("incomplete is %v with %d workers, the first being %+v", got.Incomplete, len(got.Contacts), got.Contacts[0])
	}
	table.Seen("extra", 1+ExpiryMS)
	expect(t, &table, 1+ExpiryMS, Contact{Name: "extra", LastMS: 1 + ExpiryMS})
}
