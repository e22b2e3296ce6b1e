package rpc

import (
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
)

// jobsOfExecutions reads all pages of a list of executions.
func (s *scene) jobsOfExecutions(req *carillonv1.ListExecutionsRequest) (ids []string) {
	for {
		res := must(s.ListExecutions(s.t.Context(), req))
		for _, e := range res.Executions {
			ids = append(ids, e.JobId)
		}
		if req.PageToken = res.NextPageToken; req.PageToken == "" {
			return ids
		}
	}
}

func TestNewestFirstIsOneOrderAcrossPagesAndShards(t *testing.T) {
	s := newScene(t, 3)
	var want []string
	for i := range 101 {
		want = slices.Insert(want, 0, fmt.Sprint("job-", i))
		must(s.finish(s.claimOne(&carillonv1.JobSpec{Id: want[0]}), &carillonv1.Succeeded{}))
	}
	for _, size := range []int32{7, 1000} {
		if got := s.jobsOfExecutions(&carillonv1.ListExecutionsRequest{NewestFirst: true, PageSize: size}); !slices.Equal(got, want) {
			t.Errorf("in pages of %d, the executions are %v", size, got)
		}
	}
	must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "job-10"})) // a prefix of job-100
	want = slices.DeleteFunc(want, func(id string) bool { return id == "job-10" })
	s.b.pass(1)
	s.create(&carillonv1.JobSpec{Id: "new"})
	var got []string
	for req := (&carillonv1.ListJobsRequest{NewestFirst: true, WithLastRun: true, PageSize: 1000}); ; {
		res := must(s.ListJobs(t.Context(), req))
		for _, j := range res.Jobs {
			if got = append(got, j.Id); j.Id != "new" && j.LastRun.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
				t.Errorf("the last run of %s is %v", j.Id, j.LastRun)
			}
		}
		if len(res.Jobs) > 100 {
			t.Errorf("a page has %d jobs", len(res.Jobs))
		}
		if req.PageToken = res.NextPageToken; req.PageToken == "" {
			break
		}
	}
	if !slices.Equal(got, slices.Insert(want, 0, "new")) {
		t.Errorf("the jobs are %v", got)
	}
}

func TestFiltersSelectTheSameExecutionsInBothOrders(t *testing.T) {
	s := newScene(t, 2)
	s.failForGood("requeued")
	s.failForGood("dead")
	must(s.finish(s.claimOne(&carillonv1.JobSpec{Id: "mail", Headers: map[string]string{"handler": "email"}}), &carillonv1.Succeeded{}))
	mailMS := s.b.now
	must(s.finish(s.claimOne(&carillonv1.JobSpec{Id: "labelled", Labels: map[string]string{"team": "a"}}), &carillonv1.Succeeded{}))
	s.b.pass(1)
	must(s.RequeueDeadLetters(t.Context(), &carillonv1.RequeueDeadLettersRequest{Filter: &carillonv1.DeadLetterFilter{JobId: "requeued"}}))
	must(s.finish(s.claimAll()[0], &carillonv1.Failed{NonRetryable: true}))
	s.claimOne(&carillonv1.JobSpec{Id: "running"})
	for want, req := range map[string]*carillonv1.ListExecutionsRequest{
		"requeued labelled mail": {FinishedSince: convert.Time(mailMS)},
		"dead":                   {FinishedBefore: convert.Time(mailMS)},
		"requeued dead":          {State: carillonv1.ExecutionState_EXECUTION_STATE_DEAD},
		"mail":                   {Handler: "email"},
		"labelled":               {Label: []string{"team"}},
		"requeued":               {JobId: "requeued"},
		"":                       {Queue: "other"},
	} {
		newest := proto.CloneOf(req)
		newest.NewestFirst, newest.PageSize = true, 1
		if got := strings.Join(s.jobsOfExecutions(newest), " "); got != want {
			t.Errorf("%v newest first: got %q, want %q", req, got, want)
		}
		if got := s.jobsOfExecutions(req); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(strings.FieldsSeq(want))) {
			t.Errorf("%v: got %q, want %q", req, got, want)
		}
	}
}

func TestAnUnfinishedSearchSaysHowFarBackItGot(t *testing.T) {
	s := newScene(t, 1)
	must(s.finish(s.claimOne(&carillonv1.JobSpec{Id: "mail", Headers: map[string]string{"handler": "email"}}), &carillonv1.Succeeded{}))
	var finishedMS []int64
	for i := range 210 {
		s.failForGood(fmt.Sprint("job-", i))
		finishedMS = slices.Insert(finishedMS, 0, s.b.now)
	}
	req := &carillonv1.ListExecutionsRequest{NewestFirst: true, Handler: "email"}
	res := must(s.ListExecutions(t.Context(), req))
	if len(res.Executions) != 0 || res.NextPageToken == "" || res.SearchedTo.AsTime().UnixMilli() != finishedMS[199] {
		t.Fatalf("the first page is %v, want it to end at %v", res, convert.Time(finishedMS[199]))
	}
	req.PageToken = res.NextPageToken
	if res = must(s.ListExecutions(t.Context(), req)); len(res.Executions) != 1 || res.NextPageToken != "" || res.SearchedTo != nil {
		t.Errorf("the last page is %v", res)
	}
	if res := must(s.ListJobs(t.Context(), &carillonv1.ListJobsRequest{NewestFirst: true, PageSize: 1})); res.SearchedTo == nil {
		t.Errorf("the first page of jobs is %v", res)
	}
	if res := must(s.services.activity.ListFailures(t.Context(), &carillonv1.ListFailuresRequest{PageSize: 1})); res.SearchedTo == nil {
		t.Errorf("the first page of failures is %v", res)
	}
}

func TestANewestFirstListSaysWhereTheEventLogEnds(t *testing.T) {
	s := newScene(t, 1)
	s.failForGood("old")
	s.b.pass(10_000)
	s.failForGood("new")
	must(s.b.Do(t.Context(), 1, &storagev1.Command{Housekeep: &storagev1.Housekeep{EventsMaxAgeMs: 5000}}))
	for _, list := range []string{"jobs", "executions"} {
		w := httptest.NewRecorder()
		s.ServeHTTP(w, httptest.NewRequest("GET", "/v1/"+list+"?newestFirst=true", nil))
		if shows(t, w.Body.String()+fmt.Sprint(w.Header()), `"new"`, "knownFrom", "events_trimmed"); strings.Contains(w.Body.String(), `"old"`) {
			t.Errorf("%s: %s", list, w.Body)
		}
	}
}

func TestNewestFirstListsAndTheHandlerFilterFollowTheGrants(t *testing.T) {
	g := newGuardedScene(t)
	g.plantDead("acme", "mail", "letter")
	g.plantDead("acme", "billing", "invoice")
	for _, list := range []string{"jobs", "executions"} {
		body := g.as("operator", "GET /v1/"+list+"?tenant=acme&newestFirst=true", "", 200)
		if shows(t, body, "letter"); strings.Contains(body, "invoice") || strings.Contains(body, marker) {
			t.Errorf("%s: %s", list, body)
		}
	}
	g.as("viewer", "GET /v1/executions?tenant=acme&handler=email", "", 403)
	g.as("reader", "GET /v1/executions?tenant=acme&handler=email", "", 200)
}
