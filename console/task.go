package console

import (
	"cmp"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// taskView is the data of the page "task".
type taskView struct {
	taskRow
	Title   string
	Windows windowChoice
	Period  *v1.TaskPeriod
	Charts  []chart
	Slowest []*v1.SlowRun
	// Executions and Attempts are the addresses of the task's executions and failed attempts.
	Executions, Attempts string
	// Groups has the executions that are still failing. If there are none, Recent has the latest failed attempts of the period.
	Groups          *failureGroups
	Recent          []*v1.Failure
	FailuresProblem *problem
	IsWithheld      bool
}

func taskPage(r *request) error {
	name := r.form.Get("name")
	if name == "" {
		return badInput("the address does not name a task")
	}
	page := taskView{Title: jobtitle.Line(name), Windows: chooseWindow(r, taskWindows)}
	res, err := callForNames(r, r.api.Activity.GetTaskFigures, &v1.GetTaskFiguresRequest{
		Task: name, Tenant: r.tenant, Queue: r.value("queue"), Window: durationpb.New(page.Windows.Current.length),
	})
	if err != nil {
		return err
	}
	page.taskRow = newTaskRow(r, cmp.Or(res.Task, &v1.TaskFigures{}), page.Windows.Current)
	page.Period, page.Slowest, page.Charts = res.Period, res.SlowestRuns, taskCharts(r, res)
	// The API reports a task whose name it withholds like one that it does not know.
	page.IsWithheld = page.Kind == v1.TaskNameKind_TASK_NAME_KIND_UNSPECIFIED && r.withholdsNames(r.tenant, r.value("queue"))
	page.loadFailures(r, name)
	return r.render("task", "Task "+truncate(140, page.Title), page)
}

func (t *taskView) loadFailures(r *request, name string) {
	where := &v1.ExecutionFilter{Tenant: r.tenant, Queue: r.value("queue"), Task: name}
	if !r.can(access.ReadPayloads, r.tenant, access.All) { // selecting by task may then be allowed only within a queue
		where.Queue = cmp.Or(where.Queue, t.Queue)
	}
	if t.Kind == v1.TaskNameKind_TASK_NAME_KIND_JOB && !r.can(access.ReadPayloads, r.tenant, cmp.Or(where.Queue, access.All)) {
		where.Task, where.JobId = "", name // an operator needs no further permission to act on these
	}
	all := selection{Params: pairs("state", failingExecutions, "count", r.value("count"))}
	all = all.with(r, "task", where.Task, "job", where.JobId, "queue", where.Queue)
	t.Executions = all.link(r, "executions", "state", "", "count", "")
	t.Attempts = all.link(r, "executions", "state", failedAttempts, "count", "")
	if r.in.Header.Get(refreshHeader) != "" { // the failures are not in a live part of the page
		return
	}
	var err error
	t.Groups, err = groupFailures(r, where, all)
	if err == nil {
		t.Groups.IsOfOneTask = true
	}
	if err == nil && t.Groups.Count == 0 && t.Figures.GetFailureRate() > 0 {
		where.Since = t.Period.GetStartTime()
		var res *v1.ListFailuresResponse
		res, err = call(r, r.api.Activity.ListFailures, &v1.ListFailuresRequest{Where: where, PageSize: overviewRows, WithSummary: true})
		t.Recent = res.GetFailures()
	}
	t.FailuresProblem = problemOf(err)
}

// taskCharts returns the charts of a task, or none if it has no runs.
func taskCharts(r *request, res *v1.GetTaskFiguresResponse) []chart {
	total, step := res.Task.GetFigures(), res.Step.AsDuration()
	if total.GetRuns() == 0 || len(res.Points) == 0 {
		return nil
	}
	line := func(name, tone string, value func(*v1.RunFigures) float64) series {
		s := series{Name: name, Tone: tone}
		for _, p := range res.Points {
			s.Values = append(s.Values, value(cmp.Or(p.Figures, &v1.RunFigures{})))
		}
		return s
	}
	durations := func(title string, of func(*v1.RunFigures) *v1.DurationFigures) chart {
		summary := "p95 " + formatRoughDuration(of(total).GetP95().AsDuration())
		return chart{Title: title, Summary: summary, Format: formatSeconds, Series: []series{
			line("Maximum", "neutral", func(f *v1.RunFigures) float64 { return secondsOrNaN(of(f).GetMax()) }),
			line("p95", "violet", func(f *v1.RunFigures) float64 { return secondsOrNaN(of(f).GetP95()) }),
			line("p50", "good", func(f *v1.RunFigures) float64 { return secondsOrNaN(of(f).GetP50()) }),
		}}
	}
	formatPercentage := func(value float64) string { return formatShare(value / 100) }
	charts := []chart{
		{Title: "Runs", Summary: plural(total.Runs, "run") + ", in steps of " + formatDuration(step), IsBars: true, Series: []series{
			line("Succeeded", "good", func(f *v1.RunFigures) float64 { return float64(f.Succeeded) }),
			line("Failed", "bad", func(f *v1.RunFigures) float64 { return float64(f.Failed) }),
			line("Timed out or lost", "warn", func(f *v1.RunFigures) float64 { return float64(f.TimedOut + f.Lost) }),
			line("Cancelled or snoozed", "neutral", func(f *v1.RunFigures) float64 { return float64(f.Cancelled + f.Snoozed) }),
		}},
		{Title: "Failure rate", Summary: formatShare(total.FailureRate), Format: formatPercentage, Series: []series{
			line("Failed, timed out or lost", "bad", func(f *v1.RunFigures) float64 {
				if f.Runs == f.Cancelled+f.Snoozed {
					return math.NaN()
				}
				return 100 * f.FailureRate
			}),
		}},
		durations("Run time", (*v1.RunFigures).GetRunTime),
		durations("Waiting time", (*v1.RunFigures).GetWaitTime),
	}
	charts[0].Series = slices.DeleteFunc(charts[0].Series, func(s series) bool { return slices.Max(s.Values) == 0 })
	var incomplete []bool
	for _, p := range res.Points {
		incomplete = append(incomplete, overlapsGap(res.Period, p.Time.AsTime(), step))
	}
	for i := range charts {
		c := &charts[i]
		c.Start, c.Step, c.Zone, c.Incomplete = res.Points[0].Time.AsTime(), step, r.zone, incomplete
	}
	return charts
}

func overlapsGap(period *v1.TaskPeriod, start time.Time, length time.Duration) bool {
	return slices.ContainsFunc(period.GetGaps(), func(gap *v1.TaskGap) bool {
		return gap.StartTime.AsTime().Before(start.Add(length)) && gap.EndTime.AsTime().After(start)
	})
}
