package fsm

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// createBacklog creates the recurring job j in the queue q, with n unstarted executions.
func (r *recorder) createBacklog(n int, steps []*storagev1.Step) {
	cmds := []*storagev1.Command{createCommand(&storagev1.CreateJob{
		Tenant: "t", JobId: "j", Hash: rows.EncodeU64(1), Schedule: &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: bound.DayMS}},
		Template: &storagev1.Template{Queue: "q", Steps: steps},
	})}
	for i := range n {
		cmds = append(cmds, &storagev1.Command{TriggerJob: &storagev1.TriggerJob{Tenant: "t", JobId: "j", Discriminator: fmt.Sprint(i), Hash: []byte{1}}})
	}
	for some := range slices.Chunk(cmds, 250) {
		r.entry(some...)
	}
}

func changeOfQueue(queue string) *storagev1.Command {
	return updateOfTemplate(&storagev1.Template{Queue: queue}, "queue")
}

func unfinishedMoves(r rows.Reader) []*storagev1.Task {
	return slices.DeleteFunc(rows.Tasks(r), func(t *storagev1.Task) bool {
		return t.Finished || t.Kind != storagev1.TaskKind_TASK_KIND_MOVE_EXECUTIONS
	})
}

// finishMoves steps the newest task first.
func (r *recorder) finishMoves() {
	for left := unfinishedMoves(r.s); len(left) > 0; left = unfinishedMoves(r.s) {
		r.entry(&storagev1.Command{StepTask: &storagev1.StepTask{Id: left[len(left)-1].Id}})
	}
}

// moveBacklog changes the queue of a job with a backlog that needs a task, which random traffic does not build up.
func (r *recorder) moveBacklog() {
	r.createBacklog(bound.MaxMovedExecutions+2, nil)
	r.entry(changeOfQueue("q0"))
	r.finishMoves()
}

func (r orderingShard) expectReady(want map[string]int) {
	r.t.Helper()
	checkInvariants(r.t, r.s)
	got := map[string]int{}
	if query.ScanReady(r.s, nil, nil, func(ref result.ReadyRef) bool { got[ref.Queue]++; return true }); !maps.Equal(got, want) {
		r.t.Errorf("the ready executions are %v, want %v", got, want)
	}
}

func TestAllUnstartedExecutionsFollowTheirJob(t *testing.T) {
	const n = 700
	stepInB := updateOfTemplate(&storagev1.Template{Steps: []*storagev1.Step{{Name: "a", Queue: "b"}}}, "steps")
	for name, test := range map[string]struct {
		steps   []*storagev1.Step
		changes []*storagev1.Command
		want    string
	}{
		"one change":      {nil, []*storagev1.Command{changeOfQueue("b")}, "b"},
		"two changes":     {nil, []*storagev1.Command{changeOfQueue("b"), changeOfQueue("c")}, "c"},
		"there and back":  {nil, []*storagev1.Command{changeOfQueue("b"), changeOfQueue("q")}, "q"},
		"runs":            {parallelSteps("a"), []*storagev1.Command{changeOfQueue("b")}, "b"},
		"queue of a step": {[]*storagev1.Step{{Name: "a", Queue: "typo"}}, []*storagev1.Command{changeOfQueue("c"), stepInB}, "b"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newOrderingShard(t)
			r.createBacklog(n, test.steps)
			for _, change := range test.changes {
				r.must(change)
			}
			if left := query.LeftBehind(r.s, "t", "j"); len(left) > 0 {
				t.Errorf("%d executions are reported as left behind", len(left))
			}
			r.finishMoves()
			r.expectReady(map[string]int{test.want: n})
		})
	}
}

func TestAMoveIsBoundedAndEndsWithItsJob(t *testing.T) {
	r := newOrderingShard(t)
	r.createBacklog(bound.MaxMovedExecutions+1, nil)
	r.must(changeOfQueue("b"))
	r.deleteByID("j")
	r.finishMoves()
	r.expectReady(map[string]int{"b": bound.MaxMovedExecutions, "q": 1})
}

func TestAMoveFindsAnExecutionBehindALargeBacklog(t *testing.T) {
	r, others := newOrderingShard(t), bound.MaxFindRows+bound.MaxBatch
	for from := 0; from < others; from += bound.MaxBatch {
		batch := &storagev1.CreateJobs{}
		for i := range bound.MaxBatch {
			batch.Items = append(batch.Items, &storagev1.CreateJob{
				Tenant: "t", JobId: fmt.Sprintf("a%05d", from+i), Hash: []byte{1}, Schedule: &storagev1.Schedule{}, Template: &storagev1.Template{Queue: "q"},
			})
		}
		r.entry(&storagev1.Command{CreateJobs: batch}, &storagev1.Command{Advance: &storagev1.Advance{}})
	}
	r.now++
	r.createBacklog(1, nil)
	r.entry(changeOfQueue("b"))
	r.finishMoves()
	r.expectReady(map[string]int{"b": 1, "q": others})
}
