package rpc

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// releasedTokens are the tokens that version 0.2.0 returns with the first page of each list in the test below. Version 0.1.0
// has fewer lists, and encodes their tokens in the same way.
var releasedTokens = [][2]string{
	{"jobs?", "ASwTvoABli3oAAAAAWpkZWZhdWx0AGIAj__0EQ"},
	{"jobs?queue=cron&label=team&label=team=a&state=JOB_STATE_ACTIVE&", "AWogFl_kLg7WAAAAAoKl5ms"},
	{"executions?", "AQw_g8kbKMByAAAAAWRkZWZhdWx0AGIAAAAAAAAAAAJzgAABm3baqAIASVHtUw"},
	{
		"executions?state=EXECUTION_STATE_DEAD&error_contains=boom&label=team&",
		"Ac4QylxkzuqbAAAAAWRkZWZhdWx0AGIAAAAAAAAAAAJzgAABm3baqAIAfK_fbA",
	},
	{"jobs/cron-a/history?", "ATPaoZUsdrVMAAAAAnJjcm9uAARkZWZhdWx0AACAAAGbd0iFAGNyb24tYwAAAAAAAAAAA3MAfWMjOQ"},
	{"jobs/cron-a/occurrences?", "AUqCIf6eeMCSAAAAAoAAAZt3f3OAc99xHIo"},
	{"schedules/zone-changes?", "AUkZy5g-t0gsAAAAAuoXsDM"},
	{"schedules/zone-changes?all_tenants=true&", "AXM8slb4fLGEAAAAAg3Bc5Q"},
	{"upcoming?", "AS_sRW_UswZZAAAAAHSAAAGbd-1QgAVkZWZhdWx0AGNyb24tYgANtfpv"},
	{"failures?", "Acqk9v6ACb14AAAAAgAAAZt22qgDAAAAAAAAAAQAAAAAEkIJSw"},
	{"queues?all_states=true&", "AU2HZg-kBytQAAAAAGNyb24Zc_AJ"},
	{
		"reconciliation?from=2026-01-01T00:00:00Z&",
		"AeMCnAGR1jv7AAAAAQAAAZt3tmIDAAAAAAAAAAMAAAGbd0iFAQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAABkZWZhdWx0AGNyb24tYsHQBwo",
	},
	{"events?start.oldest=true&", "AeHC0N-8iOm1qAEAAQABAAAAAK3mRoM"},
}

// nextToken gets a page with one item, and returns its page token or event cursor.
func nextToken(t *testing.T, h http.Handler, path string) string {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/v1/"+path+"page_size=1", nil))
	var page struct{ NextPageToken, Cursor string }
	if err := json.Unmarshal(w.Body.Bytes(), &page); err != nil || w.Code != http.StatusOK {
		t.Errorf("%s: %d %s", path, w.Code, w.Body)
	}
	return page.NextPageToken + page.Cursor
}

// Equal tokens let a list continue on either kind of node during a rolling upgrade.
func TestListsIssueAndAcceptTheReleasedTokens(t *testing.T) {
	s, labels := newScene(t, 2), map[string]string{"team": "a"}
	for _, id := range []string{"a", "b", "c"} {
		must(s.finish(s.claimOne(&carillonv1.JobSpec{Id: id, Labels: labels}), &carillonv1.Failed{Error: "boom", NonRetryable: true}))
		s.create(&carillonv1.JobSpec{Id: "cron-" + id, Queue: "cron", Labels: labels, Schedule: cronInZone("Europe/Berlin", "0 * * * *")})
		s.moveZones("default", "cron-"+id)
	}
	for range 4 {
		s.b.pass(time.Hour.Milliseconds())
	}
	h := must(handlerOn(s.b, Options{Logger: testLogger(t), ClusterID: "cluster"}))
	for _, list := range releasedTokens {
		path, released := list[0], list[1]
		if got := nextToken(t, h, path); got != released {
			t.Errorf("%s issues %q, want %q", path, got, released)
		}
		resume := path + "page_token="
		if strings.HasPrefix(path, "events") {
			resume = "events?cursor="
		}
		if nextToken(t, h, resume+released+"&") == released {
			t.Errorf("%s does not advance", path)
		}
	}
}

// auditCursors is an audit log that records the cursors it receives, and always continues at secondAuditKey.
type auditCursors []string

var secondAuditKey = append(keys.AuditBefore(startMS), strings.Repeat("i", bound.AuditIDBytes)...)

func (c *auditCursors) ListAudit(_ context.Context, q backend.AuditQuery) ([]*storagev1.AuditRecord, []byte, error) {
	*c = append(*c, string(q.Cursor))
	return nil, secondAuditKey, nil
}

func TestTheAuditLogIssuesAndAcceptsItsReleasedToken(t *testing.T) {
	const released = "dX___mSJJVgAaWlpaWlpaWlpaWlpaWlpaQ"
	var cursors auditCursors
	h := must(handlerOn(newFakeBackend(1), Options{Logger: testLogger(t), AuditReader: &cursors}))
	current := nextToken(t, h, "audit?page_token="+released+"&")
	if current != released {
		t.Errorf("the token is %q, which version 0.2.0 would reject", current)
	}
	nextToken(t, h, "audit?page_token="+current+"&")
	if len(cursors) != 2 || cursors[0] != string(secondAuditKey) || cursors[1] != cursors[0] {
		t.Errorf("the cursors are %q", cursors)
	}
}
