package maintenance

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc"
	"github.com/carillon-scheduler/carillon/schedule"
)

const (
	// taskStep is how many rows a step of a bulk operation may touch.
	taskStep = 500
	// taskRetry is the pause before a step that did not get through is tried again; it doubles up to taskRetryMax.
	taskRetry    = 100 * time.Millisecond
	taskRetryMax = 5 * time.Second
	// taskParallel bounds the bulk operations, counted by shard, that advance at once.
	taskParallel = 4
	// taskStartTimeout is how long a shard has to answer the start of one.
	taskStartTimeout = 5 * time.Second
)

// taskRef is a bulk operation in one shard.
type taskRef struct {
	shard uint32
	id    string
}

// Tasks advances bulk operations: durable rows in the shards, stepped by the node that leads them. What was under way when
// a leadership began is found in the rows and goes on. The node that was asked steps them too, to hear of their end: the cursor and
// the counts are in the row, so that a step more does nothing twice.
type Tasks struct {
	// ended is told when there may be nothing to advance any more.
	ended  func()
	shards []uint32
	do     func(ctx context.Context, shard uint32, cmd *storagev1.Command) (fsm.Result, error)
	open   func(shard uint32) ([]*storagev1.Task, error)
	leads  func(shard uint32) bool
	logger *slog.Logger
	// calendar evaluates the schedules of backfills.
	calendar *schedule.Calendar

	wake loop.Signal
	mu   sync.Mutex
	// Guarded by mu. queued are waiting or being stepped, with who wants to know; scan are shards to look for open tasks in.
	queued  map[taskRef]*taskRun
	waiting []*taskRun
	scan    []uint32
	// scanning: shards are being looked through.
	scanning bool
}

// taskRun is a bulk operation of one shard that is being advanced.
type taskRun struct {
	ref  taskRef
	done chan struct{} // closed when it has finished or was given up
	task *storagev1.Task
	err  error
}

// NewTasks returns a runner without tasks. It calls ended whenever it may have become idle.
func NewTasks(local *hosted.Shards, proposer rpc.Proposer, calendar *schedule.Calendar, ended func(), logger *slog.Logger) *Tasks {
	unfinished := func(shard uint32) (list []*storagev1.Task, err error) {
		err = local.Snapshot(shard, func(r fsm.Reader) error {
			list = slices.DeleteFunc(fsm.Tasks(r), (*storagev1.Task).GetFinished)
			return nil
		})
		return list, err
	}
	return &Tasks{
		ended: ended, shards: local.Slots.IDs, do: proposer.Do, open: unfinished, leads: local.Serves, calendar: calendar, logger: logger,
		wake: loop.NewSignal(), queued: map[taskRef]*taskRun{},
	}
}

// Scan makes run look for open tasks in shard: after a takeover, and after a command that leaves one.
func (t *Tasks) Scan(shard uint32) {
	t.mu.Lock()
	if !slices.Contains(t.scan, shard) {
		t.scan = append(t.scan, shard)
	}
	t.mu.Unlock()
	t.wake.Notify()
}

// Idle says that no task is advanced or to be looked for.
func (t *Tasks) Idle() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.queued) == 0 && len(t.scan) == 0 && !t.scanning
}

// enqueue advances a task from now on; asked again while it is advanced, it returns the same run.
func (t *Tasks) enqueue(ref taskRef) *taskRun {
	t.mu.Lock()
	defer t.mu.Unlock()
	run := t.queued[ref]
	if run == nil {
		run = &taskRun{ref: ref, done: make(chan struct{})}
		t.queued[ref] = run
		t.waiting = append(t.waiting, run)
		t.wake.Notify()
	}
	return run
}

// Run advances what is queued until ctx ends.
func (t *Tasks) Run(ctx context.Context) error {
	group := new(errgroup.Group)
	group.SetLimit(taskParallel)
	for {
		select {
		case <-ctx.Done():
			return group.Wait()
		case <-t.wake:
		}
		t.mu.Lock()
		scan, waiting := t.scan, t.waiting
		t.scan, t.waiting, t.scanning = nil, nil, len(scan) > 0
		t.mu.Unlock()
		for _, shard := range scan {
			open, err := t.open(shard)
			if err != nil {
				return fmt.Errorf("look for tasks of shard %d: %w", shard, err)
			}
			for _, task := range open {
				t.enqueue(taskRef{shard, task.GetId()})
			}
		}
		t.mu.Lock()
		t.scanning = false
		t.mu.Unlock()
		t.ended()
		for _, run := range waiting {
			group.Go(func() error {
				t.advance(ctx, run)
				return nil
			})
		}
	}
}

// advance steps a task to its end. It gives up when this node cannot serve the shard: whoever leads it next goes on.
func (t *Tasks) advance(ctx context.Context, run *taskRun) {
	defer func() {
		t.mu.Lock()
		delete(t.queued, run.ref)
		t.mu.Unlock()
		t.ended()
		close(run.done)
	}()
	var last *storagev1.Task
	for failures := 0; ; {
		step := &storagev1.StepTask{Id: run.ref.id, Limit: taskStep}
		if run.err = addInstants(t.calendar, step, last.GetBackfill()); run.err != nil {
			return
		}
		res, err := t.do(ctx, run.ref.shard, &storagev1.Command{StepTask: step})
		switch {
		case err != nil && (ctx.Err() != nil || !t.leads(run.ref.shard)):
			run.err = err
			return
		case err != nil:
			failures++
			select {
			case <-ctx.Done():
			case <-time.After(min(taskRetry<<min(failures, 10), taskRetryMax)):
			}
		case res.Refusal != nil:
			run.err = &rpc.Refused{Refusal: res.Refusal}
			return
		case !res.More: // it has finished, or goes on by itself
			run.task = res.Task
			return
		default:
			failures, last = 0, res.Task
		}
	}
}

// addInstants gives a backfill's step the next instants of its cron schedule, which the state machine does not evaluate.
func addInstants(cal *schedule.Calendar, step *storagev1.StepTask, b *storagev1.Backfill) error {
	cron := b.GetSchedule().GetCron()
	if cron == nil {
		return nil
	}
	s, err := cal.Compile(cron)
	if err != nil {
		return fmt.Errorf("compile the schedule of task %s: %w", step.Id, err)
	}
	step.FromMs, step.ToMs = b.HandedMs, b.ToMs
	for o := range s.All(time.UnixMilli(b.HandedMs)) {
		at := o.At.UnixMilli()
		if at > b.ToMs {
			break
		}
		step.InstantsMs = append(step.InstantsMs, at)
		if len(step.InstantsMs) == taskStep {
			step.ToMs = at
			break
		}
	}
	return nil
}

// RunTask starts a bulk operation on every shard, or finds it there, and waits until it is finished or ctx ends; see
// rpc.Backend. Shards are started in order: where the id stands for something else, the first one refuses.
func (t *Tasks) RunTask(ctx context.Context, task *storagev1.StartTask) (rpc.TaskProgress, error) {
	progress := rpc.TaskProgress{ID: task.Id}
	var runs []*taskRun
	for i, shard := range t.shards {
		started, err := t.start(ctx, shard, task)
		switch {
		case err != nil && i == 0:
			return progress, err
		case err != nil:
			return progress, rpc.PartlyDone(err)
		case started.GetFinished():
			progress.Done += started.GetDoneCount()
			progress.Seen += started.GetSeenCount()
		default:
			runs = append(runs, t.enqueue(taskRef{shard, task.Id}))
		}
	}
	for _, run := range runs {
		select {
		case <-run.done:
			if run.err != nil {
				return progress, rpc.PartlyDone(run.err)
			}
			progress.Done += run.task.GetDoneCount()
			progress.Seen += run.task.GetSeenCount()
		case <-ctx.Done():
			return progress, nil
		}
	}
	progress.Finished = true
	return progress, nil
}

// start starts a task in a shard, also if ctx has ended: a caller that leaves is not to leave it in some shards only.
func (t *Tasks) start(ctx context.Context, shard uint32, task *storagev1.StartTask) (*storagev1.Task, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), taskStartTimeout)
	defer cancel()
	res, err := t.do(ctx, shard, &storagev1.Command{StartTask: task.CloneVT()})
	if err == nil && res.Refusal != nil {
		err = &rpc.Refused{Refusal: res.Refusal}
	}
	return res.Task, err
}
