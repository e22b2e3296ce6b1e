package rpc

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
)

// searchAll returns the ids on every page of a search.
func (s *scene) searchAll(req *v1.ListJobsRequest) (pages [][]string) {
	for more := true; more; more = req.PageToken != "" {
		res := must(s.ListJobs(s.t.Context(), req))
		var ids []string
		for _, job := range res.Jobs {
			ids = append(ids, job.Id)
		}
		pages, req.PageToken = append(pages, ids), res.NextPageToken
	}
	return pages
}

func TestASearchListsEachMatchOnceWithAnyFilterAndPageSize(t *testing.T) {
	s, task := newScene(t, 4), map[string]string{"handler": "send_MAIL"}
	hourly := &v1.Schedule{When: &v1.Schedule_Every{Every: &v1.Every{Interval: durationpb.New(time.Hour)}}}
	must(s.finish(s.claimOne(&v1.JobSpec{Id: "done", Headers: task}), &v1.Succeeded{}))
	s.claimOne(&v1.JobSpec{Id: "leased", Headers: task})
	for _, spec := range []*v1.JobSpec{
		{Id: "a", SequenceKey: "mail"}, {Id: "b", SequenceKey: "mail"}, {Id: "mail", SequenceKey: "k"}, {Id: "mailer", Schedule: hourly},
		{Id: "line", Schedule: hourly, Queue: "cron@a", ContentType: "text/plain", Payload: []byte(chars(900) + "mail" + chars(900))},
		{Id: "other", Payload: []byte("mail")},
	} {
		s.create(spec)
	}
	const all = "done leased line mailer {k}mail {mail}a {mail}b"
	for req, want := range map[*v1.ListJobsRequest]string{
		{}: all, {NewestFirst: true}: all, {WithLastRun: true}: all, {Recurring: true}: "line mailer", {Queue: "cron@a"}: "line",
		{IdPrefix: "{"}: "{k}mail {mail}a {mail}b", {IdPrefix: "{mail}b"}: "{mail}b", {IdPrefix: "l"}: "leased line",
	} {
		for _, size := range []int32{1, 2, 100} {
			req.Search, req.PageSize = "mail", size
			ids := slices.Concat(s.searchAll(req)...)
			if slices.Sort(ids); strings.Join(ids, " ") != want {
				t.Errorf("%v finds %q, want %s", req, ids, want)
			}
		}
	}
	for _, token := range []string{"5", "x", "1x"} {
		_, err := s.ListJobs(t.Context(), &v1.ListJobsRequest{Search: "mail", PageToken: token})
		wantViolation(t, answered(err), "page_token")
	}
}

func TestAKeyIsFoundBeyondTheReachOfAScan(t *testing.T) {
	s := newScene(t, 1)
	for i := range 1000 {
		s.create(&v1.JobSpec{Id: fmt.Sprint("{+}", i)})
	}
	const key = "order 42/é"
	for _, spec := range []*v1.JobSpec{{UniqueKey: key}, {DebounceKey: key}, {SequenceKey: key}} {
		s.create(spec)
	}
	if pages := s.searchAll(&v1.ListJobsRequest{Search: key}); len(pages[0]) != 3 {
		t.Errorf("the key finds %q", pages)
	}
	if pages := s.searchAll(&v1.ListJobsRequest{Search: "order 4"}); len(pages[0]) != 0 || len(slices.Concat(pages...)) != 3 {
		t.Errorf("a part of the key finds %q", pages)
	}
}

func TestTasksAndItemValuesNeedTheGrantAndAreAudited(t *testing.T) {
	g := newGuardedScene(t)
	const job = `"tenant":"acme","queue":"mail","headers":{"handler":"secret-task"}`
	g.as("admin", "PUT /v1/jobs/later", `{`+job+`,"schedule":{"every":{"interval":"3600s"}}}`, 200)
	g.as("admin", "PUT /v1/jobs/run", `{`+job+`,"steps":[{"name":"a"},{"name":"b","after":["a"],"forEach":"a"}]}`, 200)
	g.b.pass(1)
	g.runNext("mail", `"succeeded":{"resultJson":["secret-item`+chars(2000)+`"]}`)
	item := g.runNext("mail", failsPermanently)
	const options, task, value = "?tenant=acme&withSummary=true", `"task":"secret-task"`, `"itemValue":"\"secret-item`
	for path, want := range map[string]string{
		"jobs" + options: task, "jobs/run" + options: task, "upcoming" + options: task, "executions" + options: task,
		"jobs" + options + "&newestFirst=true": task, "executions" + options + "&newestFirst=true": task,
		"failures" + options: value, "executions" + options + "&kind=step": value,
		"executions/" + item + "?withSummary=true": value, "executions/" + item + "/steps": value,
	} {
		g.records = nil
		if got := g.as("viewer", "GET /v1/"+path, "", 200); strings.Contains(got, "secret") {
			t.Errorf("%s shows a viewer %s", path, got)
		}
		if shows(t, g.as("reader", "GET /v1/"+path, "", 200), want); len(g.records) != 1 {
			t.Errorf("%s is recorded as %q", path, g.records)
		}
	}
}

func TestASearchConfirmsNoGuessWithoutTheGrantAndARecord(t *testing.T) {
	g := newGuardedScene(t)
	g.callers["elsewhere"] = []access.Grant{grant(access.Viewer, "acme", "*"), withPayloads(grant(access.Viewer, "acme", "billing"))}
	g.as("admin", "PUT /v1/jobs/found", `{"headers":{"handler":"secret"},`+hourlyInMail+`}`, 200)
	const search = "/v1/jobs?tenant=acme&search="
	for _, c := range []struct {
		caller, text, redact string
		isFound              bool
		records              int
	}{
		{"viewer", "oun", "", true, 0}, {"viewer", "secret", "", false, 0}, {"viewer", "secret&newestFirst=true", "", false, 0},
		{"elsewhere", "secret", "", false, 0}, {"producer", "secret", "", true, 0}, {"reader", "secret", "", true, 1},
		{"reader", "wrong", "", false, 1}, {"reader", "secret", "audited", false, 0}, {"reader", "secret", "audited-except-summary", true, 1},
	} {
		g.records = nil
		r, w := httptest.NewRequest(http.MethodGet, search+c.text, nil), httptest.NewRecorder()
		r.Header = http.Header{"Authorization": {c.caller}, guard.RedactHeader: {c.redact}}
		g.handler.ServeHTTP(w, r)
		if w.Code != 200 || strings.Contains(w.Body.String(), `"found"`) != c.isFound || len(g.records) != c.records {
			t.Errorf("%+v: %s, recorded as %q", c, w.Body, g.records)
		}
	}
	g.auditErr = errors.New("no shard accepts writes")
	for _, text := range []string{"secret", "wrong"} {
		g.as("reader", "GET "+search+text+"&stale=true", "", 503)
	}
}
