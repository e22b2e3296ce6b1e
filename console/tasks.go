package console

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxListedTasks is the most that the API returns.
const maxListedTasks = 1000

// taskWindows are the choices of the parameter "window" on the pages of tasks. The first is the default.
var taskWindows = []chartWindow{{"1h", "Last hour", time.Hour}, {"24h", "Last day", day}, {"7d", "Last week", 7 * day}}

var taskProblemBadges = map[v1.TaskProblemKind]badge{
	v1.TaskProblemKind_TASK_PROBLEM_KIND_BEGAN_FAILING: {Label: "Failing", Tone: "bad"},
	v1.TaskProblemKind_TASK_PROBLEM_KIND_FAILING:       {Label: "Failing", Tone: "bad"},
	v1.TaskProblemKind_TASK_PROBLEM_KIND_SLOWER:        {Label: "Slower", Tone: "warn"},
}

// taskOrders are the choices of the parameter "sort". Each puts the largest value first. The default is the order of the API.
var taskOrders = map[string]func(*v1.RunFigures) float64{
	"runs":      func(f *v1.RunFigures) float64 { return float64(f.GetRuns()) },
	"failures":  (*v1.RunFigures).GetFailureRate,
	"run-time":  func(f *v1.RunFigures) float64 { return f.GetRunTime().GetP95().AsDuration().Seconds() },
	"wait-time": func(f *v1.RunFigures) float64 { return f.GetWaitTime().GetP95().AsDuration().Seconds() },
}

// taskRow is a task with its problems in words.
type taskRow struct {
	*v1.TaskFigures
	// Address is empty for the sums of several tasks, which have no page.
	Address  string
	Findings []finding
}

func newTaskRow(r *request, task *v1.TaskFigures, window chartWindow) taskRow {
	row := taskRow{TaskFigures: task}
	if window == taskWindows[0] {
		window.Value = ""
	}
	address := r.link("tasks", "tenant", task.Tenant, "queue", task.Queue, "window", window.Value)
	if task.Kind != v1.TaskNameKind_TASK_NAME_KIND_OTHER && !isHiddenTask(task) {
		address = r.link("task", "tenant", task.Tenant, "name", task.Name, "queue", task.Queue, "window", window.Value)
		row.Address = address
	}
	for _, p := range task.Problems {
		row.Findings = append(row.Findings, finding{
			Badge: cmp.Or(taskProblemBadges[p.Kind], badgeOf(p.Kind)), Subject: jobtitle.Line(task.Name), Address: address,
			Detail: sentence(p.Summary) + " It began about", Time: p.Since,
		})
	}
	return row
}

func isHiddenTask(task *v1.TaskFigures) bool {
	return task.GetKind() == v1.TaskNameKind_TASK_NAME_KIND_HIDDEN
}

// withholdsNames reports whether this is a live refresh, and reading the names of a queue's tasks would be recorded in the audit log.
func (r *request) withholdsNames(tenant, queue string) bool {
	tenant, queue = cmp.Or(tenant, r.tenant), cmp.Or(queue, access.Any)
	return r.protectionOf(true, tenant, queue).IsWithheld && r.console.cfg.Access.Mode() != access.Off &&
		!r.principal.AllowsAsProducer(access.ReadPayloads, tenant, queue)
}

// areNamesWithheld reports whether a live refresh has left out names that the page had when it was loaded.
func (r *request) areNamesWithheld(tasks []*v1.TaskFigures) bool {
	return slices.ContainsFunc(tasks, func(task *v1.TaskFigures) bool {
		return isHiddenTask(task) && r.withholdsNames(task.Tenant, task.Queue)
	})
}

// taskList is the data of the page "tasks".
type taskList struct {
	listing
	Windows windowChoice
	Tasks   []taskRow
	Period  *v1.TaskPeriod
	// Omitted counts the tasks beyond maxListedTasks.
	Omitted uint32
	// HasHidden means that some tasks are summed without their names. IsWithheld means that a live refresh has caused that.
	HasHidden, IsWithheld bool
}

func tasksPage(r *request) error {
	list := &taskList{Windows: chooseWindow(r, taskWindows)}
	search := strings.ToLower(list.filter(r, listFilter{Name: "search", Label: "Name contains"}))
	res, err := callForNames(r, r.api.Activity.ListTaskFigures, &v1.ListTaskFiguresRequest{
		Tenant: r.tenant, Queue: list.filter(r, listFilter{Name: "queue", Label: "Queue"}),
		Window: durationpb.New(list.Windows.Current.length), Limit: maxListedTasks,
	})
	tasks := res.GetTasks()
	list.Period, list.Omitted = res.GetPeriod(), res.GetOmitted()
	list.HasHidden, list.IsWithheld = slices.ContainsFunc(tasks, isHiddenTask), r.areNamesWithheld(tasks)
	if value := taskOrders[r.value("sort")]; value != nil {
		slices.SortStableFunc(tasks, func(a, b *v1.TaskFigures) int { return cmp.Compare(value(b.Figures), value(a.Figures)) })
	}
	for _, task := range tasks {
		if strings.Contains(strings.ToLower(task.Name), search) {
			list.Tasks = append(list.Tasks, newTaskRow(r, task, list.Windows.Current))
		}
	}
	return list.render(r, "tasks", "Tasks", list, err)
}

// checkTasks finds the tasks of all tenants that fail or have become slower. The last day covers those that run too rarely for an hour.
// Its steps are too long to show a recent recovery, so it does not report the failures of a task that the hour has cleared.
func checkTasks(r *request) (result checkResult) {
	type problemKey struct{ tenant, queue, name, label string }
	seen, isCleared := map[problemKey]bool{}, map[problemKey]bool{}
	for _, window := range taskWindows[:2] {
		res, err := callForNames(r, r.api.Activity.ListTaskFigures, &v1.ListTaskFiguresRequest{
			Window: durationpb.New(window.length), Limit: maxFindings,
		})
		if err != nil {
			result.Gap = missingNotice("The check of tasks", err)
			return result
		}
		result.IsWithheld = result.IsWithheld || r.areNamesWithheld(res.Tasks)
		for _, task := range res.Tasks {
			id := problemKey{tenant: task.Tenant, queue: task.Queue, name: task.Name}
			if isCleared[id] {
				task.Problems = slices.DeleteFunc(task.Problems, isAboutFailures)
			}
			isCleared[id] = task.Figures.GetSucceeded() >= runsToClear && !slices.ContainsFunc(task.Problems, isAboutFailures)
			for _, found := range newTaskRow(r, task, window).Findings {
				key := problemKey{task.Tenant, task.Queue, task.Name, found.Badge.Label}
				if !seen[key] {
					seen[key], found.Place = true, placeOfTask(r, task)
					result.Findings = append(result.Findings, found)
				}
			}
		}
		for _, gap := range res.Period.GetGaps() {
			if hidesProblems(gap, r.now) {
				result.Gap = "The check of tasks may lack runs because " + gap.Summary + "."
			}
		}
	}
	return result
}

// runsToClear is how many successful runs in the last hour, without a problem, show that a task's failures are over.
const runsToClear = 20

func isAboutFailures(p *v1.TaskProblem) bool {
	return p.Kind != v1.TaskProblemKind_TASK_PROBLEM_KIND_SLOWER
}

// hidesProblems reports whether a gap is recent and long enough to hide a problem. Counting normally lags by a few seconds.
func hidesProblems(gap *v1.TaskGap, now time.Time) bool {
	start, end := gap.StartTime.AsTime(), gap.EndTime.AsTime()
	return now.Sub(end) <= time.Minute && end.Sub(start) > time.Minute
}

// placeOfTask names a task's queue, and its tenant unless that is the current one.
func placeOfTask(r *request, task *v1.TaskFigures) string {
	if task.Tenant == r.tenant || task.Tenant == "" {
		return task.Queue
	}
	return task.Tenant + " · " + task.Queue
}

// formatShare writes a fraction as a percentage. It never rounds to 0% or 100%.
func formatShare(fraction float64) string {
	switch percentage := 100 * fraction; {
	case percentage > 0 && percentage < 0.1:
		return "<0.1%"
	case percentage > 99.9 && percentage < 100:
		return ">99.9%"
	default:
		return strings.TrimSuffix(strconv.FormatFloat(percentage, 'f', 1, 64), ".0") + "%"
	}
}
