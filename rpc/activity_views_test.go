package rpc

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/activity"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// These limits are those of package reads.
const maxRowsPerPage, minTimersPerShard = 20_000, 2_000

// upcomingRuns reads all pages of upcoming runs.
func (s *scene) upcomingRuns(req *carillonv1.ListUpcomingRunsRequest) (runs []*carillonv1.UpcomingRun, pages int) {
	s.t.Helper()
	for {
		res := must(s.services.activity.ListUpcomingRuns(s.t.Context(), req))
		if req.PageSize > 0 && len(res.Runs) > int(req.PageSize) {
			s.t.Fatalf("a page of %d has %d runs", req.PageSize, len(res.Runs))
		}
		runs, pages = append(runs, res.Runs...), pages+1
		if req.PageToken = res.NextPageToken; req.PageToken == "" {
			return runs, pages
		}
	}
}

func jobsOfRuns(runs []*carillonv1.UpcomingRun) (ids []string) {
	for _, run := range runs {
		ids = append(ids, run.JobId)
	}
	return ids
}

func TestUpcomingRunsAreInTimeOrderAcrossShardsAndPages(t *testing.T) {
	s := newScene(t, shard.Concurrency+3)
	var all, inMail []string
	for i := range 60 {
		id, queue, delay := fmt.Sprintf("%d-%d", 99-i/3, i%3), []string{"mail", "other"}[i%2], time.Duration(1+i/3)*time.Minute
		s.create(&carillonv1.JobSpec{Id: id, Queue: queue, Schedule: in(delay)})
		s.create(&carillonv1.JobSpec{Id: id, Tenant: "acme", Queue: queue, Schedule: in(delay)})
		if all = append(all, id); queue == "mail" {
			inMail = append(inMail, id)
		}
	}
	for _, size := range []int32{1, 7, 60, 1000} {
		for _, c := range []struct {
			req  *carillonv1.ListUpcomingRunsRequest
			want []string
		}{
			{&carillonv1.ListUpcomingRunsRequest{}, all},
			{&carillonv1.ListUpcomingRunsRequest{Queue: "mail"}, inMail},
			{&carillonv1.ListUpcomingRunsRequest{Until: convert.Time(startMS + 120_000)}, all[:6]},
			{&carillonv1.ListUpcomingRunsRequest{Until: convert.Time(startMS + 119_999)}, all[:3]},
			{&carillonv1.ListUpcomingRunsRequest{Tenant: "nobody"}, nil},
		} {
			c.req.PageSize = size
			if runs, _ := s.upcomingRuns(c.req); !slices.Equal(jobsOfRuns(runs), c.want) {
				t.Errorf("%v: got %v, want %v", c.req, jobsOfRuns(runs), c.want)
			}
		}
	}
	token := must(s.services.activity.ListUpcomingRuns(t.Context(), &carillonv1.ListUpcomingRunsRequest{PageSize: 1})).NextPageToken
	for _, bad := range []*carillonv1.ListUpcomingRunsRequest{
		{Queue: "mail", PageToken: token}, {PageToken: "junk"}, {Queue: "no spaces"}, {PageSize: limits.MaxPageSize + 1},
	} {
		_, err := s.services.activity.ListUpcomingRuns(t.Context(), bad)
		wantCode(t, err, connect.CodeInvalidArgument)
	}
}

func TestUpcomingRunsIncludeRetriesAndTheNextOccurrence(t *testing.T) {
	s := newScene(t, 2)
	failed := s.startInQueue("q", "retry", 1)
	s.finishAll(failed, failForAnHour)
	s.startInQueue("q", "running", 1)
	s.create(&carillonv1.JobSpec{Id: "tick", Queue: "q", Schedule: every(&carillonv1.Every{Interval: durationpb.New(time.Minute)})})
	s.fillQueue("q", "once", 1, 2*time.Hour)
	runs, _ := s.upcomingRuns(&carillonv1.ListUpcomingRunsRequest{})
	if want := []string{"tick", "retry-00000", "once-00000"}; !slices.Equal(jobsOfRuns(runs), want) {
		t.Fatalf("got %v, want %v", runs, want)
	}
	if tick := runs[0]; !tick.Recurring || tick.ExecutionId != "" || tick.Queue != "q" || !proto.Equal(tick.Time, s.job("tick").NextTime) {
		t.Errorf("the occurrence is %v", tick)
	}
	if retry := runs[1]; retry.Recurring || retry.Attempt != 2 || retry.ExecutionId != failed[0].ExecutionId {
		t.Errorf("the retry is %v", retry)
	}
	if once := runs[2]; once.Attempt != 1 || s.execution(once.ExecutionId).JobId != once.JobId {
		t.Errorf("the one-shot job is %v", once)
	}
}

// A shard that runs out of budget holds back the later runs of the other shards.
func TestUpcomingRunsKeepTheirOrderWhenAShardStopsEarly(t *testing.T) {
	s := newScene(t, 10)
	s.fillQueue("other", "{a}noise", minTimersPerShard-1, time.Minute)
	s.fillQueue("mail", "{a}first", 1, 2*time.Minute)
	s.fillQueue("mail", "second", 20, 3*time.Minute)
	if runs, _ := s.upcomingRuns(&carillonv1.ListUpcomingRunsRequest{Queue: "mail"}); len(runs) != 21 {
		t.Errorf("got %v", jobsOfRuns(runs))
	}
	s.fillQueue("other", "{a}more", 1, time.Minute)
	if res := must(s.services.activity.ListUpcomingRuns(t.Context(), &carillonv1.ListUpcomingRunsRequest{Queue: "mail"})); len(res.Runs) != 0 {
		t.Errorf("the first page has %v", jobsOfRuns(res.Runs))
	}
	runs, pages := s.upcomingRuns(&carillonv1.ListUpcomingRunsRequest{Queue: "mail"})
	if len(runs) != 21 || runs[0].JobId != "{a}first-00000" || pages != 2 {
		t.Errorf("%d pages with %v", pages, jobsOfRuns(runs))
	}
}

func TestUpcomingRunsStayWithinTheCallersQueues(t *testing.T) {
	g := newGuardedScene(t)
	g.create(&carillonv1.JobSpec{Id: "secret", Tenant: "acme", Queue: "billing", Schedule: in(time.Minute)})
	g.create(&carillonv1.JobSpec{Id: "letter", Tenant: "acme", Queue: "mail", Schedule: in(time.Hour)})
	g.create(&carillonv1.JobSpec{Id: "parcel", Tenant: "acme", Queue: "mail", Schedule: in(2 * time.Hour)})
	const call = "GET /v1/upcoming?tenant=acme&pageSize=1"
	var first struct {
		Runs          []any
		NextPageToken string
	}
	if err := json.Unmarshal([]byte(g.as("producer", call, "", http.StatusOK)), &first); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(fmt.Sprint(first.Runs), "letter") || !strings.HasPrefix(first.NextPageToken, guard.SealedPrefix) {
		t.Errorf("the first page is %+v", first)
	}
	if body := g.as("producer", call+"&pageToken="+first.NextPageToken, "", http.StatusOK); !strings.Contains(body, "parcel") {
		t.Errorf("the second page is %s", body)
	}
}

func TestClaimsAndHeartbeatsKeepAWorkerListed(t *testing.T) {
	s := newScene(t, 1)
	list := func() []*carillonv1.ConnectedWorker {
		return must(s.services.activity.ListWorkers(t.Context(), &carillonv1.ListWorkersRequest{})).Workers
	}
	lease := s.startInQueue("q", "a", 1)[0]
	s.b.pass(backend.WorkerExpiryMS - 1)
	must(s.HeartbeatExecution(t.Context(), &carillonv1.HeartbeatExecutionRequest{Id: lease.ExecutionId, LeaseToken: lease.LeaseToken, Worker: "w"}))
	s.b.pass(backend.WorkerExpiryMS - 1)
	must(s.Heartbeat(t.Context(), &carillonv1.HeartbeatRequest{
		Worker: "w", Items: []*carillonv1.HeartbeatItem{{ExecutionId: lease.ExecutionId, LeaseToken: lease.LeaseToken}},
	}))
	want := &carillonv1.ConnectedWorker{Name: "w", Queues: []string{"q"}, LastContactTime: convert.Time(s.b.NowMS())}
	want.State, want.Running = carillonv1.WorkerState_WORKER_STATE_BUSY, 1
	if got := list(); len(got) != 1 || !proto.Equal(got[0], want) {
		t.Errorf("got %v, want %v", got, want)
	}
	must(s.finish(lease, &carillonv1.Succeeded{}))
	if s.b.pass(60_000); list()[0].State != carillonv1.WorkerState_WORKER_STATE_IDLE {
		t.Errorf("after a minute: %v", list())
	}
	if s.b.pass(1); list()[0].State != carillonv1.WorkerState_WORKER_STATE_ABSENT {
		t.Errorf("after more than a minute: %v", list())
	}
	if s.b.pass(backend.WorkerExpiryMS); len(list()) != 0 {
		t.Errorf("a silent worker is listed: %v", list())
	}
	var waiting uint32
	s.b.onPoll = func(backend.PollRequest) { waiting = list()[0].WaitingClaims }
	must(s.Claim(t.Context(), &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"q"}, Wait: durationpb.New(time.Second)}))
	if after := list()[0].WaitingClaims; waiting != 1 || after != 0 {
		t.Errorf("%d claims were waiting during the poll and %d after it", waiting, after)
	}
}

func TestWorkersAreMergedAcrossNodes(t *testing.T) {
	b := newFakeBackend(1)
	s := &activity.Service{Shards: b, Clock: b, Workers: func(context.Context) []backend.RosterReport {
		return []backend.RosterReport{
			{Node: "n1", Contacts: []backend.WorkerContact{{Name: "w", Queues: []string{"b", "c"}, LastMS: 1, WaitingClaims: 1}, {Name: "x", LastMS: 1}}},
			{Node: "n2", Contacts: []backend.WorkerContact{{Name: "w", Queues: []string{"a", "b"}, LastMS: 2, WaitingClaims: 2}}, Incomplete: true},
			{Node: "n3", Missing: true},
		}
	}}
	want := &carillonv1.ListWorkersResponse{
		Workers: []*carillonv1.ConnectedWorker{
			{
				Name: "w", Queues: []string{"a", "b", "c"}, LastContactTime: convert.Time(2), Node: "n2", WaitingClaims: 3,
				State: carillonv1.WorkerState_WORKER_STATE_WAITING,
			},
		},
		UnreachableNodes: []string{"n3"}, Incomplete: true,
	}
	if got := must(s.ListWorkers(t.Context(), &carillonv1.ListWorkersRequest{Queue: "c"})); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestListedJobsHaveTheSameLastRunAsGetJob(t *testing.T) {
	s := newScene(t, 3)
	leases := s.startInQueue("q", "started", 12)
	s.finishAll(leases[:3], &carillonv1.Succeeded{})
	s.finishAll(leases[3:6], failPermanently)
	s.finishAll(leases[6:9], failForAnHour)
	s.fillQueue("q", "ready", 3, 0)
	s.fillQueue("q", "later", 3, time.Hour)
	s.create(&carillonv1.JobSpec{Id: "tick", Schedule: every(&carillonv1.Every{Interval: durationpb.New(time.Second)})})
	s.b.pass(1000)
	s.claimAll()
	for queue, want := range map[string]int{"": 16, "q": 15} {
		withRun := 0
		for _, job := range must(s.ListJobs(t.Context(), &carillonv1.ListJobsRequest{Queue: queue, WithLastRun: true})).Jobs {
			if want := s.job(job.Id).LastRun; !proto.Equal(job.LastRun, want) {
				t.Errorf("%s: got %v, want %v", job.Id, job.LastRun, want)
			}
			if job.LastRun.GetExecutionId() != "" {
				withRun++
			}
		}
		if withRun != want {
			t.Errorf("queue %q: %d jobs have a last run, want %d", queue, withRun, want)
		}
	}
	for _, job := range must(s.ListJobs(t.Context(), &carillonv1.ListJobsRequest{})).Jobs {
		if job.LastRun != nil {
			t.Errorf("%s has a last run that was not requested", job.Id)
		}
	}
}

func TestLastRunsScanTheLeasesOnceAndStopAtTheirBudget(t *testing.T) {
	s := newScene(t, 1)
	s.startInQueue("q", "a", 50)
	r := scanCounter{s.b.shard(1).state, map[byte]int{}}
	views, _ := query.ListJobs(r, query.JobQuery{Where: &storagev1.Selection{Tenant: limits.DefaultName}}, nil, 100, 1000)
	check := func(i int, last *storagev1.Execution, _ bool) {
		if last.GetJobId() != views[i].JobID {
			t.Errorf("the last run of %s is %v", views[i].JobID, last)
		}
	}
	if n := query.LastRuns(r, views, maxRowsPerPage, check); n != 50 || r.rows[keys.KindLeased] != 50 {
		t.Errorf("%d jobs were covered by reading %d leases", n, r.rows[keys.KindLeased])
	}
	if n := query.LastRuns(r, views, 1, check); n != 1 {
		t.Errorf("%d jobs were covered with a budget of one read", n)
	}
}

func TestListedLastRunsAreRedactedByTheirQueue(t *testing.T) {
	g := newGuardedScene(t)
	g.finishAll(g.startInQueue("mail", "a", 1), failPermanently)
	g.callers["plain"] = []access.Grant{grant(access.Viewer, limits.DefaultName, "mail")}
	g.callers["trusted"] = []access.Grant{withPayloads(grant(access.Viewer, limits.DefaultName, "mail"))}
	for caller, seesError := range map[string]bool{"plain": false, "trusted": true} {
		body := g.as(caller, "GET /v1/jobs?withLastRun=true&queue=mail", "", http.StatusOK)
		if !strings.Contains(body, "EXECUTION_STATE_DEAD") || strings.Contains(body, failPermanently.Error) != seesError {
			t.Errorf("%s sees %s", caller, body)
		}
	}
}
