package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func shopSchedules(tenant string, version int64, ids ...string) client.ScheduleSet {
	set := client.ScheduleSet{Name: "shop", Tenant: tenant, Version: version}
	for _, id := range ids {
		set.Jobs = append(set.Jobs, client.Job{ID: id, Schedule: client.Every(time.Hour)})
	}
	return set
}

func syncSchedules(t *testing.T, c *client.Client, set client.ScheduleSet) bool {
	t.Helper()
	applied, err := c.SyncSchedules(t.Context(), set)
	if err != nil {
		t.Error(err)
	}
	return applied
}

// expectSchedules compares the jobs of all sets, each as its id and its set's version.
func expectSchedules(t *testing.T, c *client.Client, tenant string, want ...string) {
	t.Helper()
	var got []string
	for job, err := range c.ListJobs(t.Context(), &carillonv1.ListJobsRequest{Tenant: tenant, Label: []string{"carillon/schedule-set"}}) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, job.Id+job.Labels["carillon/schedule-version"])
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("tenant %q has the schedules %v, want %v", tenant, got, want)
	}
}

func TestAnOldScheduleSetChangesNothingUntilTheMarkerIsDeleted(t *testing.T) {
	var warning client.Warning
	c := clienttest.Start(t).NewClient(client.WithWarningHandler(func(w client.Warning) { warning = w }))
	old := shopSchedules("", 9, "a", "b")
	if _, err := c.Create(t.Context(), old.Jobs[0]); err != nil {
		t.Fatal(err)
	}
	syncSchedules(t, c, old)
	expectSchedules(t, c, "", "a9", "b9")
	if !syncSchedules(t, c, shopSchedules("", 10)) || syncSchedules(t, c, old) || warning.Code != "schedule_set_outdated" {
		t.Errorf("want only the newer version applied, and a warning; got %v", warning)
	}
	expectSchedules(t, c, "")
	if _, err := c.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "carillon.schedules.shop"}); err != nil {
		t.Fatal(err)
	}
	syncSchedules(t, c, old)
	expectSchedules(t, c, "", "a9", "b9")
}

func TestAnInvalidScheduleSetChangesNothing(t *testing.T) {
	c := clienttest.Start(t).Client()
	blog := shopSchedules("", 1<<53-1, "y")
	blog.Name = "blog"
	syncSchedules(t, c, blog)
	syncSchedules(t, c, shopSchedules("", 1, "a"))
	for message, spoil := range map[string]func(*client.ScheduleSet){
		"a name":            func(s *client.ScheduleSet) { s.Name = "" },
		"from 1":            func(s *client.ScheduleSet) { s.Version = 0 },
		"to 2^53-1":         func(s *client.ScheduleSet) { s.Version = 1 << 53 },
		"twice":             func(s *client.ScheduleSet) { s.Jobs[1].ID = "b" },
		"must not begin":    func(s *client.ScheduleSet) { s.Jobs[1].ID = "carillon.schedules.blog" },
		"schedule set blog": func(s *client.ScheduleSet) { s.Jobs[1].ID = "y" },
		"tenant":            func(s *client.ScheduleSet) { s.Jobs[1].Tenant = "other" },
		"recurring":         func(s *client.ScheduleSet) { s.Jobs[1].Schedule = nil },
		`job "c"`:           func(s *client.ScheduleSet) { s.Jobs[1].Schedule = client.Cron("", "61 * * * *") },
	} {
		set := shopSchedules("", 2, "b", "c")
		spoil(&set)
		_, err := c.SyncSchedules(t.Context(), set)
		if refused := errors.Is(err, client.ErrInvalid) || errors.Is(err, client.ErrAlreadyExists); !refused || !strings.Contains(err.Error(), message) {
			t.Errorf("got %v, want a refusal with %q", err, message)
		}
	}
	expectSchedules(t, c, "", "a1", "y9007199254740991")
}

// smallProxy is a transport that counts requests, and refuses those above a size.
type smallProxy struct {
	limit    int64
	requests atomic.Int32
}

func (p *smallProxy) Do(req *http.Request) (*http.Response, error) {
	if p.requests.Add(1); req.ContentLength > p.limit {
		return &http.Response{StatusCode: http.StatusRequestEntityTooLarge, Header: http.Header{}, Body: http.NoBody}, nil
	}
	return http.DefaultClient.Do(req)
}

func numberedIDs(n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf("job-%04d-", i))
	}
	return ids
}

func TestALargeScheduleSetTakesFewRequests(t *testing.T) {
	proxy, ids := &smallProxy{limit: 1 << 30}, numberedIDs(2000)
	c := clienttest.Start(t).NewClient(client.WithTransport(proxy))
	for i, set := range []client.ScheduleSet{shopSchedules("", 1, ids...), shopSchedules("", 1, ids...), shopSchedules("", 2, "a")} {
		proxy.requests.Store(0)
		if syncSchedules(t, c, set); proxy.requests.Load() > 10 {
			t.Errorf("sync %d takes %d requests", i, proxy.requests.Load())
		}
	}
	expectSchedules(t, c, "", "a2")
}

func TestAScheduleSetThatIsTooLargeForAProxyIsSentInParts(t *testing.T) {
	c := clienttest.Start(t).NewClient(client.WithTransport(&smallProxy{limit: 1000}))
	withPayloads := func(set client.ScheduleSet) client.ScheduleSet {
		for i := range set.Jobs {
			set.Jobs[i].Payload = make([]byte, 400)
		}
		return set
	}
	syncSchedules(t, c, withPayloads(shopSchedules("", 1, "a", "b", "c", "d", "e")))
	invalid := withPayloads(shopSchedules("", 2, "a", "b", "c", "f"))
	invalid.Jobs[3].Queue = "a b"
	if _, err := c.SyncSchedules(t.Context(), invalid); !errors.Is(err, client.ErrInvalid) {
		t.Errorf("an invalid job gives %v", err)
	}
	expectSchedules(t, c, "", "a1", "b1", "c1", "d1", "e1")
	syncSchedules(t, c, withPayloads(shopSchedules("", 2, "a", "b", "c", "f")))
	expectSchedules(t, c, "", "a2", "b2", "c2", "f2")
}

func TestASyncContinuesFromItsResumeToken(t *testing.T) {
	server := faulty.Start(t)
	server.Before(func(_ context.Context, call faulty.Call) error {
		req, ok := call.Request.(*carillonv1.SyncSchedulesRequest)
		if !ok || call.N > 2 {
			return nil
		}
		next := map[string]string{"": "page-2"}[req.ResumeToken]
		return faulty.Reply(&carillonv1.SyncSchedulesResponse{ResumeToken: next})
	})
	c := clienttest.Start(t).NewClient(client.WithTransport(server))
	if !syncSchedules(t, c, shopSchedules("", 1, "a")) || server.Calls("SyncSchedules") != 2 {
		t.Errorf("the sync makes %d calls, want 2", server.Calls("SyncSchedules"))
	}
}

func TestBatchCallsAreSplitForAProxy(t *testing.T) {
	c := clienttest.Start(t).NewClient(client.WithTransport(&smallProxy{limit: 1000}))
	var calls []*carillonv1.BatchCall
	for i, size := range []int{300, 300, 2000, 300, 300} {
		put := &carillonv1.PutJobRequest{Id: fmt.Sprint(i), Job: &carillonv1.JobSpec{Payload: make([]byte, size)}}
		calls = append(calls, &carillonv1.BatchCall{Request: &carillonv1.BatchCall_PutJob{PutJob: put}})
	}
	got := ""
	for result, err := range c.BatchCalls(t.Context(), calls) {
		if err != nil {
			t.Fatal(err)
		}
		if got += result.Response.GetPutJob().GetJob().GetId(); errors.Is(result.Err, client.ErrInvalid) {
			got += "-"
		}
	}
	if got != "01-34" {
		t.Errorf("the results are %s, want 01-34", got)
	}
}
