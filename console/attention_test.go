package console

import (
	"fmt"
	"io"
	"net/http"
	"path"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const allIsWell = "Nothing needs attention"

var noon = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

func beforeNoon(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(noon.Add(-d)) }

func apiAtNoon() cannedAPI {
	return cannedAPI{"GetClock": &v1.GetClockResponse{Clock: &v1.Clock{Time: beforeNoon(0)}}}
}

func TestTheOverviewSaysThatAllIsWellOnlyIfEveryCheckRan(t *testing.T) {
	cannedAPI{}.expect(t, "", allIsWell)
	for _, failing := range []string{"ListTaskFigures", "ListQueues", "ListJobs", "GroupDeadLetters", "GetCluster"} {
		cannedAPI{failing: nil}.expect(t, "", "the checks are incomplete", "Not checked", "!"+allIsWell)
	}
	cannedAPI{"ListJobs": &v1.ListJobsResponse{NextPageToken: "more"}}.expect(t, "", "too many jobs", "!"+allIsWell)
	cannedAPI{"ListQueues": &v1.ListQueuesResponse{NextPageToken: "more"}}.expect(t, "", "queues were checked", "!"+allIsWell)
}

func TestATaskThatHasRecoveredInTheLastHourNeedsNoAttention(t *testing.T) {
	for successes, want := range map[uint64]string{runsToClear - 1: "682 of 1092 runs failed", runsToClear: allIsWell} {
		canned := apiAtNoon()
		api := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if path.Base(r.URL.Path) != "ListTaskFigures" {
				canned.ServeHTTP(w, r)
				return
			}
			var req v1.ListTaskFiguresRequest
			if body, err := io.ReadAll(r.Body); err != nil || proto.Unmarshal(body, &req) != nil {
				t.Errorf("cannot read the request: %v", err)
			}
			task := &v1.TaskFigures{Name: "mail.send", Figures: &v1.RunFigures{Succeeded: successes}}
			if req.Window.AsDuration() > time.Hour {
				task.Problems = []*v1.TaskProblem{{Kind: v1.TaskProblemKind_TASK_PROBLEM_KIND_FAILING, Summary: "682 of 1092 runs failed"}}
			}
			cannedAPI{"ListTaskFigures": &v1.ListTaskFiguresResponse{Tasks: []*v1.TaskFigures{task}}}.ServeHTTP(w, r)
		})
		expectPage(t, api, "", want)
	}
}

func TestAScheduleNeedsAttentionIfItsLatestTimeWentWrong(t *testing.T) {
	const hour, justOver = time.Hour, time.Millisecond
	ran := func(due, delay time.Duration) *v1.LastRun {
		return &v1.LastRun{State: stateSucceeded, Time: beforeNoon(due), StartTime: beforeNoon(due - delay)}
	}
	for name, c := range map[string]struct {
		last         *v1.LastRun
		next, jitter time.Duration
		want         string
	}{
		"punctual":            {last: ran(hour, lateSchedule)},
		"started late":        {last: ran(hour, lateSchedule+justOver), want: "Late"},
		"delayed by jitter":   {last: ran(hour, 10*time.Minute), jitter: 9 * time.Minute},
		"late long ago":       {last: ran(day+hour+justOver, hour)},
		"just due":            {last: &v1.LastRun{State: stateReady, Time: beforeNoon(lateSchedule)}},
		"not started":         {last: &v1.LastRun{State: stateReady, Time: beforeNoon(hour)}, want: "Late"},
		"not fired":           {next: lateSchedule + justOver, want: "Late"},
		"expired":             {last: &v1.LastRun{State: stateExpired, Time: beforeNoon(hour)}, want: "Missed"},
		"failed":              {last: &v1.LastRun{State: stateDead, Time: beforeNoon(hour)}, want: "Run failed"},
		"failed, and removed": {last: &v1.LastRun{Removed: true, RemovedState: stateDead, RemovedTime: beforeNoon(day)}, want: "Run failed"},
	} {
		job := &v1.Job{LastRun: c.last, NextTime: beforeNoon(c.next), Schedule: &v1.Schedule{Spread: durationpb.New(c.jitter)}}
		got, isFound := judgeSchedule(job, noon)
		if isFound != (c.want != "") || isFound && got.Badge.Label != c.want {
			t.Errorf("%s: got %+v, %t; want %q", name, got, isFound, c.want)
		}
	}
}

func TestATimeThatWasSkippedAfterAnOutageIsReportedAsMissed(t *testing.T) {
	nightly := &v1.Job{
		Id: "nightly", Schedule: &v1.Schedule{When: &v1.Schedule_Cron{Cron: &v1.Cron{Lines: []string{"0 2 * * *"}}}},
		LastRun: &v1.LastRun{State: stateSucceeded, Time: beforeNoon(34 * time.Hour)}, NextTime: beforeNoon(-14 * time.Hour),
	}
	skipped := &v1.Occurrence{Verdict: v1.Verdict_VERDICT_SKIPPED, Why: "missed", Time: beforeNoon(10 * time.Hour), Count: 1}
	api, jobs := apiAtNoon(), &v1.ListJobsResponse{Jobs: []*v1.Job{nightly}}
	api["ListJobs"], api["ListOccurrences"] = jobs, &v1.ListOccurrencesResponse{Occurrences: []*v1.Occurrence{skipped}}
	api.expect(t, "", "It missed 1 run", "10 h ago", `href="job?id=nightly"`)

	skipped.Why = "excluded"
	for len(jobs.Jobs) < maxSkipLookups {
		jobs.Jobs = append(jobs.Jobs, nightly)
	}
	api.expect(t, "", allIsWell)
	jobs.Jobs = append(jobs.Jobs, nightly)
	api.expect(t, "", "too many jobs")

	nightly.LastRun.Time, api["ListOccurrences"] = skipped.Time, nil // a job without a gap needs no timeline
	api.expect(t, "", allIsWell)
}

func TestAnOldBacklogNeedsAttentionUnlessItsQueueIsPaused(t *testing.T) {
	q := &v1.Queue{Name: "mail", Backlog: &v1.QueueBacklog{Ready: 7, Running: 1, OldestReadyTime: beforeNoon(oldBacklog)}}
	api := apiAtNoon()
	api["ListQueues"] = &v1.ListQueuesResponse{Queues: []*v1.Queue{q}}
	api.expect(t, "", "7 ready executions", `href="queue?name=mail"`)
	q.Paused = true
	api.expect(t, "", allIsWell)
	q.Paused, q.Backlog.OldestReadyTime = false, beforeNoon(oldBacklog-time.Second)
	api.expect(t, "", allIsWell)
}

func TestManyFindingsOfOneKindAreFoldedAndCounted(t *testing.T) {
	dead := &v1.GroupDeadLettersResponse{}
	for i := range maxFindings + 1 {
		dead.OtherTenants = append(dead.OtherTenants, fmt.Sprint("t", i))
	}
	cannedAPI{"GroupDeadLetters": dead}.expect(t, "", ">101<", "<summary>95 more", "tenant=t99", "!tenant=t100", "Another 1 ")
}
