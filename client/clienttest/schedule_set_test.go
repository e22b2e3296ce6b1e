package clienttest_test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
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

// beforeJobCall is a transport that runs before each call of the job service.
type beforeJobCall func()

func (before beforeJobCall) Do(req *http.Request) (*http.Response, error) {
	if strings.Contains(req.URL.Path, "JobService") {
		before()
	}
	return http.DefaultClient.Do(req)
}

func TestTheNewerScheduleSetWinsWhereverASyncStalls(t *testing.T) {
	srv, quiet := clienttest.Start(t), client.WithWarningHandler(func(client.Warning) {})
	c, declared := srv.NewClient(quiet), map[int64][]string{2: {"x", "c", "a", "b"}, 3: {"a", "c", "d"}}
	for stalled, other := range map[int64]int64{2: 3, 3: 2} {
		for position := 1; ; position++ {
			tenant, calls := fmt.Sprintf("version-%d-call-%d", stalled, position), 0
			syncSchedules(t, c, shopSchedules(tenant, 1, "a", "b", "d"))
			slow := srv.NewClient(quiet, client.WithTransport(beforeJobCall(func() {
				if calls++; calls == position {
					syncSchedules(t, c, shopSchedules(tenant, other, declared[other]...))
				}
			})))
			if syncSchedules(t, slow, shopSchedules(tenant, stalled, declared[stalled]...)); calls < position && position > 1 {
				break
			}
			expectSchedules(t, c, tenant, "a3", "c3", "d3")
		}
	}
}
