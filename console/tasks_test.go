package console

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAMissingPeriodIsNamedAndShaded(t *testing.T) {
	figures := &v1.RunFigures{Runs: 1, Succeeded: 1}
	period := &v1.TaskPeriod{}
	api := apiAtNoon()
	api["ListTaskFigures"] = &v1.ListTaskFiguresResponse{Period: period}
	api["GetTaskFigures"] = &v1.GetTaskFiguresResponse{
		Task: &v1.TaskFigures{Figures: figures}, Period: period, Step: durationpb.New(time.Minute),
		Points: []*v1.TaskPoint{{Time: beforeNoon(2 * time.Minute)}, {Time: beforeNoon(time.Minute), Figures: figures}},
	}
	api.expect(t, "task?name=a", "1 run", "!may be missing", "!200%")

	period.Gaps = []*v1.TaskGap{{
		StartTime: beforeNoon(time.Hour), EndTime: beforeNoon(time.Minute), Summary: "a shard could not be read",
		Reason: v1.TaskGapReason_TASK_GAP_REASON_UNAVAILABLE,
	}}
	const notice = "11:59:00</time> may be missing because a shard could not be read."
	api.expect(t, "task?name=a", notice, `x="0" width="1" height="100" class="incomplete"`, `x="1" width="1" height="100">`)
	api.expect(t, "tasks", notice)
	api.expect(t, "", "may lack runs because a shard could not be read", "!"+allIsWell)

	period.Gaps[0].EndTime = beforeNoon(time.Minute + time.Second)
	api.expect(t, "", allIsWell)
	period.Gaps[0].StartTime, period.Gaps[0].EndTime = beforeNoon(time.Minute), beforeNoon(0)
	api.expect(t, "", allIsWell)
}

func TestSumsOfTasksHaveNoPageOfTheirOwn(t *testing.T) {
	api := cannedAPI{"ListTaskFigures": &v1.ListTaskFiguresResponse{Omitted: 2, Tasks: []*v1.TaskFigures{
		{Name: "(other)", Kind: v1.TaskNameKind_TASK_NAME_KIND_OTHER}, {Name: "(hidden)", Kind: v1.TaskNameKind_TASK_NAME_KIND_HIDDEN},
	}}}
	api.expect(t, "tasks", "(other)", "(hidden)", "names of handlers and commands are hidden", "Another 2 tasks", `!href="task?`)
}

func TestARateIsNeverRoundedToNoneOrAll(t *testing.T) {
	for fraction, want := range map[float64]string{0: "0%", 0.0001: "<0.1%", 0.125: "12.5%", 0.9999: ">99.9%", 1: "100%"} {
		if got := formatShare(fraction); got != want {
			t.Errorf("%v is written as %s, want %s", fraction, got, want)
		}
	}
}
