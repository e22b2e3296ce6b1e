package taskfigures

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

var gapSummaries = map[carillonv1.TaskGapReason]string{
	carillonv1.TaskGapReason_TASK_GAP_REASON_NOT_RECORDED: "they ended before an upgrade or a restore was complete, " +
		"or their events were removed before they were counted",
	carillonv1.TaskGapReason_TASK_GAP_REASON_UNAVAILABLE:     "a shard could not be read",
	carillonv1.TaskGapReason_TASK_GAP_REASON_NOT_COUNTED_YET: "a shard's leader has not counted them yet",
	carillonv1.TaskGapReason_TASK_GAP_REASON_TOO_MANY:        "there are too many figures for one request; select a tenant or a task",
}

// List returns up to limit of the tasks that q selects, starting with those that have problems.
func List(ctx context.Context, source shard.Source, q *Query, limit int) (*carillonv1.ListTaskFiguresResponse, error) {
	c, err := read(ctx, source, q, "")
	if err != nil {
		return nil, err
	}
	var tasks []*carillonv1.TaskFigures
	for _, h := range c.histories {
		if task := c.describe(h); task.Figures.Runs > 0 {
			tasks = append(tasks, task)
		}
	}
	slices.SortFunc(tasks, compareTasks)
	n := min(len(tasks), limit)
	return &carillonv1.ListTaskFiguresResponse{Tasks: tasks[:n], Omitted: uint32(len(tasks) - n), Period: c.describePeriod()}, nil
}

func compareTasks(a, b *carillonv1.TaskFigures) int {
	return cmp.Or(cmp.Compare(urgency(a), urgency(b)), cmp.Compare(b.Figures.Runs, a.Figures.Runs),
		strings.Compare(a.Name, b.Name), strings.Compare(a.Tenant, b.Tenant), strings.Compare(a.Queue, b.Queue))
}

// urgency is lowest for the most serious problem.
func urgency(task *carillonv1.TaskFigures) int {
	if len(task.Problems) == 0 {
		return len(carillonv1.TaskProblemKind_name)
	}
	return int(task.Problems[0].Kind)
}

// Get returns the figures of the task with the given name, which must not be empty. q must have a tenant.
func Get(ctx context.Context, source shard.Source, q *Query, name string) (*carillonv1.GetTaskFiguresResponse, error) {
	name = taskname.Shorten(name)
	c, err := read(ctx, source, q, name)
	if err != nil {
		return nil, err
	}
	h := c.ensure(Series{}, Series{q.Tenant, q.Queue, taskname.Task{Name: name}})
	res := &carillonv1.GetTaskFiguresResponse{Task: c.describe(h), Step: durationOf(c.stepMS), Period: c.describePeriod()}
	for i := range c.points {
		res.Points = append(res.Points, &carillonv1.TaskPoint{Time: timeOf(c.startMS + int64(i)*c.stepMS), Figures: c.points[i].figures()})
	}
	for _, run := range c.slowest {
		res.SlowestRuns = append(res.SlowestRuns, describeSlowRun(run))
	}
	return res, nil
}

func describeSlowRun(run *storagev1.SlowRun) *carillonv1.SlowRun {
	id, _ := keys.ParseExecutionID(run.ExecutionId) // the job's id is only a convenience
	return &carillonv1.SlowRun{
		ExecutionId: run.ExecutionId, JobId: id.JobID, Attempt: run.Attempt, EndTime: timeOf(run.EndedMs), RunTime: durationOf(run.RunMs),
		Outcome: carillonv1.Outcome(run.Outcome),
	}
}

func (c *collector) describe(h *history) *carillonv1.TaskFigures {
	window, previous := total(h.window()), h.previous()
	task := &carillonv1.TaskFigures{
		Name: h.Name, Kind: carillonv1.TaskNameKind(h.Kind), Tenant: h.Tenant, Queue: h.Queue,
		Figures: window.figures(), Previous: previous.figures(),
		Problems: findProblems(h.segments, func(segment int) int64 { return c.segmentStartMS(h, segment) }),
	}
	if lastMS := max(window.lastMS, previous.lastMS); lastMS != 0 {
		task.LastRunTime = timeOf(lastMS)
	}
	return task
}

func (c *collector) describePeriod() *carillonv1.TaskPeriod {
	p := &carillonv1.TaskPeriod{StartTime: timeOf(c.startMS), EndTime: timeOf(c.nowMS)}
	for _, reason := range slices.Sorted(maps.Keys(c.gaps)) {
		g := c.gaps[reason]
		p.Gaps = append(p.Gaps, &carillonv1.TaskGap{
			StartTime: timeOf(g.fromMS), EndTime: timeOf(g.toMS), Reason: reason, Summary: gapSummaries[reason],
		})
	}
	return p
}

func timeOf(ms int64) *timestamppb.Timestamp { return timestamppb.New(time.UnixMilli(ms)) }
