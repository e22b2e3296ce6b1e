package rpc

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/schedules"
)

// maxReconcileWork is the limit of package reads.
const maxReconcileWork = 50_000

func (s *scene) reconcile(req *carillonv1.ReconcileRequest) (*carillonv1.ReconcileResponse, error) {
	return (&schedules.Reconciliation{Shards: s.b, Clock: s.b, Calendar: schedule.Builtin()}).Reconcile(s.t.Context(), req)
}

// reconcileAll follows the page tokens to the end, and calls between before each further page.
func (s *scene) reconcileAll(req *carillonv1.ReconcileRequest, between func()) (pages []*carillonv1.ReconcileResponse) {
	s.t.Helper()
	for req = proto.CloneOf(req); ; between() {
		res, err := s.reconcile(req)
		if err != nil {
			s.t.Fatal(err)
		}
		if pages, req.PageToken = append(pages, res), res.NextPageToken; req.PageToken == "" {
			return pages
		}
	}
}

// newStuckScene returns a scene with n jobs that have been ready for an hour.
func newStuckScene(t *testing.T, shards, n int) *scene {
	s := newScene(t, shards)
	for i := range n {
		s.create(&carillonv1.JobSpec{Id: fmt.Sprint("job-", i), Schedule: in(0)})
	}
	s.b.pass(1)
	s.b.now += time.Hour.Milliseconds()
	return s
}

func TestReconcilePagesThroughAllShardsWithAFixedEnd(t *testing.T) {
	const jobs = limits.MaxPageSize + 1
	s := newStuckScene(t, 16, jobs)
	for size, wantPages := range map[int32]int{0: 11, limits.MaxPageSize: 2} {
		end, seen := s.b.now, map[string]bool{}
		pages := s.reconcileAll(&carillonv1.ReconcileRequest{From: convert.Time(startMS), PageSize: size}, func() { s.b.now++ })
		for _, page := range pages {
			if page.To.AsTime().UnixMilli() != end || len(page.Gaps) > max(int(size), limits.DefaultPageSize) {
				t.Errorf("a page of size %d ends at %v and has %d gaps", size, page.To.AsTime(), len(page.Gaps))
			}
			for _, gap := range page.Gaps {
				if seen[gap.JobId] {
					t.Errorf("%s is reported twice", gap.JobId)
				}
				seen[gap.JobId] = true
			}
		}
		if len(seen) != jobs || len(pages) < wantPages { // a slow machine ends pages early
			t.Errorf("%d jobs in %d pages of size %d", len(seen), len(pages), size)
		}
	}
}

func TestReconcileOfOneJobFindsItInAnyShard(t *testing.T) {
	s := newStuckScene(t, 4, 8)
	for i := range 8 {
		for _, tenant := range []string{"", limits.DefaultName} {
			id, found := fmt.Sprint("job-", i), ""
			for _, page := range s.reconcileAll(&carillonv1.ReconcileRequest{From: convert.Time(startMS), Tenant: tenant, JobId: id}, func() {}) {
				for _, gap := range page.Gaps {
					found += gap.JobId
				}
			}
			if found != id {
				t.Errorf("the gaps of %s in tenant %q are in %q", id, tenant, found)
			}
		}
	}
}

func TestAReconcilePageEndsAtItsLimitOfWork(t *testing.T) {
	s := newScene(t, 1)
	s.create(&carillonv1.JobSpec{Id: "job", Schedule: &carillonv1.Schedule{When: &carillonv1.Schedule_Cron{
		Cron: &carillonv1.Cron{Lines: []string{"* * * * * *"}},
	}}})
	s.b.now += (24 * time.Hour).Milliseconds()
	var checked uint64
	for _, page := range s.reconcileAll(&carillonv1.ReconcileRequest{From: convert.Time(startMS)}, func() {}) {
		if checked += page.CheckedCount; page.CheckedCount > maxReconcileWork+1000 {
			t.Errorf("a page evaluated %d occurrences", page.CheckedCount)
		}
	}
	if checked != 86_400 {
		t.Errorf("%d occurrences were checked in a day of seconds", checked)
	}
}

func TestReconcileValidatesItsRequestAtTheEdges(t *testing.T) {
	type request = carillonv1.ReconcileRequest
	s := newStuckScene(t, 1, 2)
	from, now := convert.Time(startMS), s.b.now
	token := must(s.reconcile(&request{From: from, PageSize: 1})).NextPageToken
	for _, c := range []struct {
		req  *request
		want string
	}{
		{&request{}, "from is required"},
		{&request{From: convert.Time(0)}, "from is 1970"},
		{&request{From: convert.Time(1)}, ""},
		{&request{From: &timestamppb.Timestamp{Nanos: -1}}, "from is not a valid"},
		{&request{From: convert.Time(now)}, ""},
		{&request{From: convert.Time(now + 1)}, "from is in the future"},
		{&request{From: from, To: from}, ""},
		{&request{From: from, To: convert.Time(startMS - 1)}, "to is before from"},
		{&request{From: from, To: convert.Time(now + 1)}, ""},
		{&request{From: from, StuckAfter: durationpb.New(schedules.MinStuckAfter)}, ""},
		{&request{From: from, StuckAfter: durationpb.New(schedules.MinStuckAfter - time.Millisecond)}, "stuck_after is"},
		{&request{From: from, StuckAfter: durationpb.New(schedules.MaxStuckAfter)}, ""},
		{&request{From: from, StuckAfter: durationpb.New(schedules.MaxStuckAfter + time.Millisecond)}, "stuck_after is"},
		{&request{From: from, PageSize: limits.MaxPageSize + 1}, "page_size is"},
		{&request{From: from, PageSize: -1}, "page_size is"},
		{&request{From: from, Tenant: "a\x00"}, "tenant has"},
		{&request{From: from, Queue: "a\x00"}, "queue has"},
		{&request{From: from, JobId: "a\x00"}, "job_id has"},
		{&request{From: from, PageToken: token}, ""},
		{&request{From: from, PageToken: token[:len(token)/2]}, "page_token is"},
		{&request{From: from, PageToken: token, Queue: "other"}, "page_token is"},
		{&request{From: convert.Time(1), PageToken: token}, "page_token is"},
	} {
		res, err := s.reconcile(c.req)
		if c.want == "" {
			if err != nil || res.To.AsTime().UnixMilli() > now {
				t.Errorf("%v: %v, %v", c.req, res, err)
			}
		} else if wantCode(t, err, connect.CodeInvalidArgument); !strings.Contains(fmt.Sprint(answered(err)), c.want) {
			t.Errorf("%v: got %v, want %q", c.req, err, c.want)
		}
	}
}

func TestReconcileFailsIfAShardCannotBeRead(t *testing.T) {
	s := newScene(t, 2)
	s.b.failView = errors.New("no leader")
	if res, err := s.reconcile(&carillonv1.ReconcileRequest{From: convert.Time(startMS)}); !errors.Is(err, s.b.failView) {
		t.Errorf("got %v, %v", res, err)
	}
}

func TestReconcileShowsNothingOutsideTheGrants(t *testing.T) {
	g := newGuardedScene(t)
	for _, job := range [][2]string{{"acme", "mail"}, {"acme", "billing"}, {"rival", "mail"}} {
		g.as("admin", "POST /v1/jobs", fmt.Sprintf(`{"tenant":%q,"queue":%q,"schedule":{"delay":"0s"}}`, job[0], job[1]), 200)
	}
	g.b.pass(time.Hour.Milliseconds())
	g.b.now += time.Hour.Milliseconds()
	path := "GET /v1/reconciliation?from=" + convert.Time(startMS).AsTime().Format(time.RFC3339)
	shows(t, g.as("admin", path, "", 200), `"stuckCount":"3"`, "rival", "billing")
	shows(t, g.as("viewer", path, "", 200), `"checkedCount":"2"`, "billing")
	body := g.as("operator", path, "", 200)
	if shows(t, body, `"checkedCount":"1"`); strings.Contains(body, "billing") || strings.Contains(body, "rival") {
		t.Errorf("an operator of acme's mail sees %s", body)
	}
	g.as("viewer", path+"&tenant=rival", "", 403)
	g.as("operator", path+"&queue=billing", "", 403)
	g.as("worker", path, "", 403)
	g.as("", path, "", 401)
}
