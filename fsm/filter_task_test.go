package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	cancelKind = storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS
	deleteKind = storagev1.TaskKind_TASK_KIND_DELETE_JOBS
)

// backlogShard is a scripted shard. Check runs after each of its entries.
type backlogShard struct{ *script }

func newBacklogShard(t *testing.T) backlogShard { return backlogShard{newScript(t)} }

// do runs script lines, none of which may be refused.
func (b backlogShard) do(format string, args ...any) {
	b.t.Helper()
	for line := range strings.Lines(strings.TrimSpace(fmt.Sprintf(format, args...))) {
		a := parseArgs(b.t, strings.TrimSpace(line))
		if a.has("now") {
			b.now = a.instant("now")
		}
		r := b.apply(commands[a.cmd](b.script, a))[0]
		if r.Refusal != nil || len(r.Items) > 0 && r.Items[0].Refusal != nil {
			b.t.Fatalf("%s: %+v %+v", line, r.Refusal, r.Items)
		}
	}
}

// fillEveryState creates one-shot jobs of tenant t in queue q, each named after the state of its execution. The running one has
// lease 1.
func (b backlogShard) fillEveryState() {
	b.t.Helper()
	b.do(`create id=leased at=1s label-team=a
		advance now=1s
		claim lease=1h
		create id=retrying at=1s first=1h max=1h label-team=a
		advance
		claim
		complete lease=2 outcome=failed
		create id=held at=1s
		advance
		pause id=held
		claim
		create id=ready at=1s
		advance
		create id=waiting at=5h label-team=b
		create id=paused at=5h paused`)
}

func (b backlogShard) start(c *storagev1.StartTask) result.Result {
	b.t.Helper()
	if c.Id == "" {
		c.Id = "task"
	}
	if c.Filter == nil {
		c.Filter = &storagev1.Filter{}
	}
	if c.Filter.Tenant == "" {
		c.Filter.Tenant = "t"
	}
	return b.apply(&storagev1.Command{StartTask: c.CloneVT()})[0]
}

// finish steps a task to its end, limit rows at a time. It restarts the state machine before each step, and calls between, if
// it is not nil, after each but the last.
func (b backlogShard) finish(id string, limit uint32, between func()) *storagev1.Task {
	b.t.Helper()
	for range 200 {
		b.m = Open(1, b.s)
		r := b.apply(&storagev1.Command{StepTask: &storagev1.StepTask{Id: id, Limit: limit}})[0]
		if r.Refusal != nil {
			b.t.Fatal(r.Refusal)
		}
		if r.Task.Finished {
			return r.Task
		}
		if between != nil {
			between()
		}
	}
	b.t.Fatal("the task does not end")
	return nil
}

func (b backlogShard) run(c *storagev1.StartTask) *storagev1.Task {
	b.t.Helper()
	if r := b.start(c); r.Refusal != nil {
		b.t.Fatal(r.Refusal)
	}
	return b.finish(c.Id, 1, nil)
}

func (b backlogShard) executions() []*storagev1.Execution {
	all, _ := query.ListExecutions(b.s, &storagev1.Selection{}, nil, 10_000, 100_000)
	return all
}

// wantRunnable checks the job ids of the executions that may still run or finish running.
func (b backlogShard) wantRunnable(want ...string) {
	b.t.Helper()
	var got []string
	for _, e := range b.executions() {
		if e.FinishedMs == 0 && !e.CancelRequested {
			got = append(got, e.JobId)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		b.t.Errorf("the executions of %q can still run, want %q", got, want)
	}
}

// shuffle moves executions between states at random, without ending any.
func (b backlogShard) shuffle(rng *rand.Rand) {
	b.t.Helper()
	for range 3 {
		b.now += 1000
		b.do("advance\nclaim lease=1h max=%d", rng.IntN(3))
		for _, e := range b.executions() {
			switch n := rng.IntN(8); {
			case e.Fencing != 0 && n < 2:
				b.do("complete lease=%d outcome=released", e.Fencing)
			case e.Fencing != 0 && n < 4:
				b.do("complete lease=%d outcome=snoozed retry-after=%ds", e.Fencing, n)
			case e.FinishedMs == 0 && n == 4:
				b.do("pause id=%s", e.JobId)
			case e.FinishedMs == 0 && e.FirstStartedMs == 0 && n == 5:
				b.do("update id=%s priority=%d", e.JobId, rng.IntN(10))
			}
		}
		paused, _ := query.ListJobs(b.s, query.JobQuery{Where: &storagev1.Selection{Tenant: "t"}, State: storagev1.JobState_JOB_STATE_PAUSED},
			nil, 100, 1000)
		for _, j := range paused {
			if rng.IntN(2) == 0 {
				b.do("resume id=%s", j.JobID)
			}
		}
	}
}

func TestFilterTasksReachEveryUnfinishedState(t *testing.T) {
	for _, kind := range []storagev1.TaskKind{cancelKind, deleteKind} {
		t.Run(kind.String(), func(t *testing.T) {
			b := newBacklogShard(t)
			b.fillEveryState()
			b.do("create tenant=t2 id=other at=1s\nadvance")
			if got := b.run(&storagev1.StartTask{Id: "dry", Kind: kind, DryRun: true}); got.DoneCount != 6 {
				t.Errorf("the dry run counted %d", got.DoneCount)
			}
			b.wantRunnable("held", "leased", "other", "ready", "retrying", "waiting")
			if got := b.run(&storagev1.StartTask{Kind: kind, Reason: "withdrawn"}); got.DoneCount != 6 {
				t.Errorf("the task counted %d", got.DoneCount)
			}
			b.wantRunnable("other")
			if got := b.run(&storagev1.StartTask{Id: "again", Kind: kind}); got.DoneCount != 0 {
				t.Errorf("a second task counted %d", got.DoneCount)
			}
			if kind == deleteKind {
				return
			}
			b.do("complete lease=1 outcome=failed\nresume id=paused\nadvance now=6h")
			b.wantRunnable("other")
			for _, e := range b.executions() {
				if e.Tenant == "t" && e.Error != "withdrawn" {
					t.Errorf("the error of %s is %q", e.JobId, e.Error)
				}
			}
		})
	}
}

func TestEveryPartOfATasksFilterMustMatch(t *testing.T) {
	team := func(value string) []*storagev1.LabelSelector {
		return []*storagev1.LabelSelector{{Key: "team", Value: value, AnyValue: value == ""}}
	}
	for _, c := range []struct {
		filter *storagev1.Filter
		left   string
	}{
		{&storagev1.Filter{Queue: "q2"}, "held leased ready retrying waiting"},
		{&storagev1.Filter{IdPrefix: "re"}, "held leased waiting"},
		{&storagev1.Filter{Labels: team("a")}, "held ready waiting"},
		{&storagev1.Filter{Labels: team("")}, "held ready"},
		{&storagev1.Filter{Queue: "q", IdPrefix: "re", Labels: team("a")}, "held leased ready waiting"},
	} {
		for _, kind := range []storagev1.TaskKind{cancelKind, deleteKind} {
			b := newBacklogShard(t)
			b.fillEveryState()
			b.run(&storagev1.StartTask{Kind: kind, Filter: c.filter})
			b.wantRunnable(strings.Fields(c.left)...)
		}
	}
}

func TestCancelMatchesTheExecutionsQueueAndDeleteTheJobs(t *testing.T) {
	for kind, matching := range map[storagev1.TaskKind]string{cancelKind: "q", deleteKind: "new"} {
		for _, queue := range []string{"q", "new"} {
			b := newBacklogShard(t)
			b.do("create every=1h\ntrigger\nclaim\ncomplete lease=1 outcome=released\ntrigger key=k2\nclaim max=2\nupdate queue=new")
			b.do("complete lease=2 outcome=snoozed retry-after=1m")
			if b.run(&storagev1.StartTask{Kind: kind, Filter: &storagev1.Filter{Queue: queue}}); queue == matching {
				b.wantRunnable()
			} else {
				b.wantRunnable("job", "job")
			}
		}
	}
}

func TestFilterTasksCountMovingExecutionsExactlyOnce(t *testing.T) {
	const jobs = 12
	for _, seed := range seeds(t, 10) {
		for _, c := range []*storagev1.StartTask{{Kind: cancelKind, DryRun: true}, {Kind: cancelKind}, {Kind: deleteKind}} {
			b, rng := newBacklogShard(t), rand.New(rand.NewPCG(seed, 1))
			for i := range jobs {
				b.do("create id=j%d at=%ds", i, 1+rng.IntN(12))
			}
			b.shuffle(rng)
			b.start(c)
			between := func() { b.shuffle(rng) }
			if c.Kind == deleteKind { // a deleted job cannot be paused or updated
				between = func() { b.now += 1000; b.do("advance\nclaim lease=1h") }
			}
			if got := b.finish(c.Id, 1, between); got.DoneCount != jobs {
				t.Fatalf("seed %d, %v: counted %d", seed, c, got.DoneCount)
			}
			if !c.DryRun {
				b.wantRunnable()
			}
		}
	}
}

func TestNoMatchingExecutionStartsOnceACancelTaskHas(t *testing.T) {
	b := newBacklogShard(t)
	b.do("create id=ready at=1s\ncreate id=waiting at=2s\nadvance now=1s")
	b.start(&storagev1.StartTask{Kind: cancelKind})
	b.do("claim\nadvance now=2s demand=w:q:5")
	if got := rows.ReadTask(b.s, "task").DoneCount; len(b.leases) != 0 || got != 2 {
		t.Errorf("%d leases were granted and %d executions counted", len(b.leases), got)
	}
}

func TestCancelLeavesExecutionsThatCameLater(t *testing.T) {
	b := newBacklogShard(t)
	b.do(`create id=dead at=1s
		advance now=1s
		claim
		complete lease=1 outcome=final
		create id=queued every=10s overlap=queue-all
		create id=triggered every=100h
		advance now=25s`)
	b.start(&storagev1.StartTask{Kind: cancelKind})
	// The clock stands still, and the queued occurrence is older than the task.
	b.do("create id=new at=1s\nadvance\ntrigger id=triggered\nrequeue lease=1")
	if got := b.finish("task", 1, nil); got.DoneCount != 1 {
		t.Errorf("cancelled %d", got.DoneCount)
	}
	b.wantRunnable("dead", "new", "queued", "triggered")
	b.run(&storagev1.StartTask{Id: "later", Kind: cancelKind})
	b.wantRunnable()
}

func TestFilterTasksEndWhileJobsArriveAheadOfThem(t *testing.T) {
	for _, kind := range []storagev1.TaskKind{cancelKind, deleteKind} {
		b := newBacklogShard(t)
		b.fillEveryState()
		b.start(&storagev1.StartTask{Kind: kind})
		var later []string
		b.finish("task", 1, func() {
			for range 3 {
				later = append(later, fmt.Sprintf("z%03d", len(later)))
				b.do("create id=%s at=1s\nadvance", later[len(later)-1])
			}
		})
		b.wantRunnable(later...)
	}
}

func TestDeleteLeavesAJobThatWasCreatedAgain(t *testing.T) {
	b := newBacklogShard(t)
	b.do("create every=1h\ntrigger")
	b.start(&storagev1.StartTask{Kind: deleteKind})
	b.do("step-task limit=1\ncreate every=2h\ntrigger key=k2")
	b.finish("task", 1, nil)
	b.wantRunnable("job")
}

func TestDeleteCancelsMoreHeldExecutionsThanFitInAStep(t *testing.T) {
	b := newBacklogShard(t)
	b.do("create every=1h paused")
	for i := range bound.InlineResume + 5 {
		b.do("trigger key=k%d", i)
	}
	b.run(&storagev1.StartTask{Kind: deleteKind})
	b.wantRunnable()
}

func TestDeletingOneShotJobsKeepsMarkersOnlyForRunningOnes(t *testing.T) {
	b := newBacklogShard(t)
	b.fillEveryState()
	b.do("claim\ncomplete lease=3\ncreate id=ready2 at=1s\nadvance")
	b.run(&storagev1.StartTask{Kind: deleteKind})
	if b.m.status.Marker("t", "leased") == (rows.Stop{}) || len(markers(b.s)) != 1 || b.m.Meta().Jobs != 0 {
		t.Errorf("%d jobs are left, and the markers %v", b.m.Meta().Jobs, markers(b.s))
	}
}

func TestAStepOfAFilterTaskIsBounded(t *testing.T) {
	for _, kind := range []storagev1.TaskKind{cancelKind, deleteKind} {
		b := newBacklogShard(t)
		for batch := range 2 {
			create := &storagev1.CreateJobs{}
			for i := range 600 {
				create.Items = append(create.Items, buildCreate(b.script, parseArgs(t, fmt.Sprintf("create id=j%d-%d at=1h", batch, i))))
			}
			b.apply(&storagev1.Command{CreateJobs: create})
		}
		b.start(&storagev1.StartTask{Kind: kind})
		if b.do("step-task limit=5000"); rows.ReadTask(b.s, "task").DoneCount != bound.MaxBatch {
			t.Errorf("%v: after one step: %v", kind, rows.ReadTask(b.s, "task"))
		}
		if got := b.finish("task", 0, nil); got.DoneCount != 1200 {
			t.Errorf("%v: counted %d", kind, got.DoneCount)
		}
	}
}

func TestATenantHasALimitedNumberOfCancelTasks(t *testing.T) {
	b := newBacklogShard(t)
	start := func(id, tenant string) *result.Refusal {
		return b.start(&storagev1.StartTask{Id: id, Kind: cancelKind, Filter: &storagev1.Filter{Tenant: tenant}}).Refusal
	}
	for i := range tasks.MaxCancelTasks {
		if r := start(fmt.Sprint(i), "t"); r != nil {
			t.Fatal(r)
		}
	}
	if r := start("more", "t"); r == nil || r.Code != result.ResourceExhausted {
		t.Errorf("one more task: %v", r)
	}
	if start("0", "t") != nil || start("other", "t2") != nil {
		t.Error("the limit applies to a repeated request or another tenant")
	}
	if b.finish("3", 1, nil); start("more", "t") != nil {
		t.Error("a finished task still counts")
	}
}

func TestLevelOneRefusesBacklogCommandsAsItAlwaysHas(t *testing.T) {
	b := backlogShard{newScriptAt(t, 1)}
	for _, kind := range []storagev1.TaskKind{cancelKind, deleteKind} {
		if r := b.start(&storagev1.StartTask{Kind: kind}).Refusal; r == nil || r.Message != "is not a kind of task that can be started" {
			t.Errorf("%v: %v", kind, r)
		}
	}
	if r := b.apply(&storagev1.Command{RetryExecution: &storagev1.RetryExecution{}})[0].Refusal; r == nil || r.Message != "empty command" {
		t.Errorf("retry: %v", r)
	}
}

func TestAnEarlyRetryIsReadyUnlessItsJobIsPaused(t *testing.T) {
	for _, paused := range []bool{false, true} {
		b := newBacklogShard(t)
		b.do("create at=1s first=1h max=1h\nadvance now=1s\nclaim\ncomplete lease=1 outcome=failed")
		if paused {
			b.do("pause")
		}
		id := keys.ExecutionID(b.leases[1])
		_, hint, _ := query.Find(b.s, id)
		retry := &storagev1.Command{RetryExecution: &storagev1.RetryExecution{ExecutionId: id, IdempotencyKey: "k", Hint: hint}}
		if r := b.apply(retry)[0]; r.Refusal != nil || (len(b.fx.Ready) == 0) != paused || b.m.Meta().Retrying != 0 {
			t.Errorf("paused %v: %v, with the effects %+v", paused, r.Refusal, b.fx)
		}
		if paused {
			b.do("resume")
		}
		// A second copy of the command does not skip the next backoff.
		b.do("claim\ncomplete lease=2 outcome=failed")
		if r := b.apply(retry)[0]; r.Refusal != nil || b.m.Meta().Retrying != 1 {
			t.Errorf("repeated: %v, with %d retrying", r.Refusal, b.m.Meta().Retrying)
		}
		b.do("housekeep now=25h")
		if query.RetryResult(b.s, keys.IdentityOf(b.leases[1]), "k") != nil {
			t.Error("the idempotency record is never removed")
		}
	}
}

// Resuming the job lets the task cancel the held execution, which creates the backfill's next one in the middle of the update.
func TestASequentialBackfillContinuesIfATaskCancelsItsExecutionDuringAResume(t *testing.T) {
	b := newBacklogShard(t)
	b.do("create every=1h catch-up=none\npause")
	b.now += 3 * bound.HourMS
	b.do("backfill from=1h to=2h in-turn\nstep-task id=%s", recurring.BackfillTaskID("t", "job", 1, "b"))
	b.start(&storagev1.StartTask{Kind: cancelKind})
	b.do("resume\nclaim")
	if e := b.leases[1]; e.GetNominalMs() != epochMS+2*bound.HourMS {
		t.Errorf("leased %v, want the backfill's second execution", e)
	}
}
