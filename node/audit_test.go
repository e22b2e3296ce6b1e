package node

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	"github.com/carillon-scheduler/carillon/node/internal/audit"
)

// auditRecords returns the first page of the audit records that match a query string.
func (n *running) auditRecords(query string) []any {
	n.t.Helper()
	records, _ := n.must("GET", "/v1/audit?"+query, nil)["records"].([]any)
	return records
}

func TestTheFirstChangeIsAuditedAndKeptFor400Days(t *testing.T) {
	n := runVirtual(t, t.TempDir(), march)
	n.must("POST", "/v1/tenants", map[string]any{"name": "acme"})
	n.must("DELETE", "/v1/tenants/acme", nil)
	// By the last second, the event log and the tenant have long been removed.
	n.advance(400*24*time.Hour - time.Second)
	if records := n.auditRecords("target=tenant/acme"); len(records) != 2 {
		t.Fatalf("before 400 days have passed, the records are %v", records)
	}
	n.advance(time.Second)
	if records := n.auditRecords("target=tenant/acme"); len(records) != 0 {
		t.Errorf("after 400 days, the records are %v", records)
	}
}

func TestAStartImportsTheRecordOfAnOfflineOperation(t *testing.T) {
	dir := t.TempDir()
	n := runNode(t, dir, nil)
	n.must("POST", "/v1/queues", map[string]any{"name": "mail"}) // waits until the audit log exists
	n.stop()
	if err := audit.LeaveRecord(dir, access.Action{Category: access.CategoryRecovery, Name: "Rescue"}); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		n = runNode(t, dir, nil)
		var records []any
		testwait.Within(30*time.Second).Until(t, "the record is imported", func() bool {
			records = n.auditRecords("category=AUDIT_CATEGORY_RECOVERY")
			return len(records) > 0
		})
		if len(records) != 1 || records[0].(map[string]any)["outcome"] != "ok" {
			t.Fatalf("the records are %v", records)
		}
		n.stop()
	}
}

func TestInvalidAuditQueriesNameTheField(t *testing.T) {
	n := runNode(t, t.TempDir(), nil)
	n.auditRecords("page_size=1000&since=0001-01-01T00:00:00Z&until=9999-12-31T23:59:59Z&target=" + strings.Repeat("x", 1025))
	for query, field := range map[string]string{
		"page_size=1001":  "page_size",
		"page_token=dXV1": "page_token",
		"category=99":     "category",
		"since=2026-01-02T00:00:00Z&until=2026-01-01T00:00:00Z": "since",
		"target=" + strings.Repeat("x", 1026):                   "target",
	} {
		code, res := n.call("GET", "/v1/audit?"+query, nil)
		if message, _ := res["message"].(string); code != http.StatusBadRequest || !strings.Contains(message, field) {
			t.Errorf("%.60s: %d %v", query, code, res)
		}
	}
}
