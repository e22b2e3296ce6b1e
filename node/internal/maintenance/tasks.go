package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// taskStep is how many rows a step of a bulk operation may touch.
	taskStep = 500
	// taskRetry is the base delay before a failed step is retried. It doubles with each failure, up to taskRetryMax.
	taskRetry    = 100 * time.Millisecond
	taskRetryMax = 5 * time.Second
	// taskParallel limits how many tasks advance at once. A task counts once for each of its shards.
	taskParallel = 4
	// taskStartTimeout limits the start of a task in one shard.
	taskStartTimeout = 5 * time.Second
)

// taskRef is a bulk operation in one shard.
type taskRef struct {
	shard uint32
	id    string
}

// Tasks runs bulk operations, and implements backend.TaskRunner. A task is a durable row in each shard, which the shard's leader
// advances in bounded steps. A new leader finds unfinished tasks in the rows and continues them. The node that received the
// request proposes steps too, to learn when the task ends. That is safe because the cursor and the counts are in the row, so an
// extra step repeats nothing.
type Tasks struct {
	// ended is called whenever the runner may have become idle.
	ended    func()
	shards   *shard.LiveMap
	do       func(ctx context.Context, shard uint32, cmd *storagev1.Command) (result.Result, error)
	open     func(shard uint32) ([]*storagev1.Task, error)
	leads    func(shard uint32) bool
	failures *Failures
	// calendar evaluates the schedules of backfills.
	calendar *schedule.Calendar

	wake loop.Signal
	mu   sync.Mutex
	// The fields below are guarded by mu. queued has every task that is waiting or advancing, and waiting those that Run has not
	// picked up yet. scan has the shards to search for unfinished tasks.
	queued  map[taskRef]*taskRun
	waiting []*taskRun
	scan    []uint32
	// scanning is true while Run searches shards.
	scanning bool
}

// taskRun is a bulk operation of one shard that is being advanced.
type taskRun struct {
	ref  taskRef
	done chan struct{} // closed when it has finished or was given up
	// task is the result of the latest step, or nil before the first. err may be read once done is closed.
	task atomic.Pointer[storagev1.Task]
	err  error
}

// NewTasks returns a runner without tasks. It calls ended whenever it may have become idle.
func NewTasks(local *hosted.Shards, proposer shard.Proposer, calendar *schedule.Calendar, ended func(), failures *Failures) *Tasks {
	unfinished := func(shard uint32) (list []*storagev1.Task, err error) {
		err = local.Snapshot(shard, func(r rows.Reader) error {
			meta := rows.ReadMeta(r) // a shard in quarantine is searched again when it is released
			list = slices.DeleteFunc(rows.Tasks(r), func(t *storagev1.Task) bool { return t.Finished || !quarantine.MayRunTask(meta, t.Kind) })
			return nil
		})
		return list, err
	}
	return &Tasks{
		ended: ended, shards: local.Map, do: proposer.Do, open: unfinished, leads: local.Serves, calendar: calendar, failures: failures,
		wake: loop.NewSignal(), queued: map[taskRef]*taskRun{},
	}
}

// Scan makes Run search shard for unfinished tasks. It is called after a takeover, and after a command has started a task.
func (t *Tasks) Scan(shard uint32) {
	t.mu.Lock()
	if !slices.Contains(t.scan, shard) {
		t.scan = append(t.scan, shard)
	}
	t.mu.Unlock()
	t.wake.Notify()
}

// Idle reports whether no task is queued and no shard remains to be searched.
func (t *Tasks) Idle() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.queued) == 0 && len(t.scan) == 0 && !t.scanning
}

// enqueue schedules a task to be advanced. If it is already queued, enqueue returns the existing run.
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

// Run advances the queued tasks until ctx ends.
func (t *Tasks) Run(ctx context.Context) error {
	group := new(errgroup.Group)
	group.SetLimit(taskParallel)
	for t.wake.Wait(ctx) {
		t.mu.Lock()
		scan, waiting := t.scan, t.waiting
		t.scan, t.waiting, t.scanning = nil, nil, len(scan) > 0
		t.mu.Unlock()
		for _, id := range scan {
			open, err := t.open(id)
			// Corruption has raised an alarm, and a replaced shard has moved away or been split.
			if err != nil && !shard.IsCorrupt(err) && !errors.Is(err, store.ErrReplaced) {
				return fmt.Errorf("look for tasks of shard %d: %w", id, err)
			}
			for _, task := range open {
				t.enqueue(taskRef{id, task.GetId()})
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
	return group.Wait()
}

// advance proposes steps until a task ends. It gives up if a step fails and this node does not lead the shard, because the
// shard's leader continues the task. After a split, the children's leaders do.
func (t *Tasks) advance(ctx context.Context, run *taskRun) {
	defer func() {
		t.mu.Lock()
		delete(t.queued, run.ref)
		t.mu.Unlock()
		t.ended()
		close(run.done)
	}()
	for failures := 0; ; {
		step := &storagev1.StepTask{Id: run.ref.id, Limit: taskStep}
		if run.err = addInstants(t.calendar, step, run.task.Load().GetBackfill()); run.err != nil {
			t.failures.report(ctx, workTasks, "a backfill cannot continue", "shard", run.ref.shard, "error", run.err)
			return
		}
		res, err := t.do(ctx, run.ref.shard, &storagev1.Command{StepTask: step})
		switch {
		case err != nil && (ctx.Err() != nil || shard.IsRetired(err) || !t.leads(run.ref.shard)):
			run.err = err
			return
		case err != nil:
			failures++
			t.failures.report(ctx, workTasks, "could not advance a bulk operation; will retry", "task", run.ref.id, "shard", run.ref.shard, "error", err)
			_ = loop.Sleep(ctx, min(taskRetry<<min(failures, 10), taskRetryMax)) // if ctx has ended, the next step fails
		case res.Refusal != nil:
			run.err = &shard.Refused{Refusal: res.Refusal}
			return
		case !res.More: // the task has finished, or continues without further steps
			run.task.Store(res.Task)
			return
		default:
			failures = 0
			run.task.Store(res.Task)
		}
	}
}

// addInstants adds the next occurrences of a backfill's cron schedule to step, because the state machine does not evaluate cron
// expressions.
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

// RunTask starts a bulk operation in every shard, or joins it if it exists, and waits until it finishes or ctx ends. See
// backend.TaskRunner. The shards are started in order, so if the id belongs to a different operation, the first shard rejects it and
// no other is changed.
//
// After a split it joins the task again in the new shards. Both children inherit the task and only the heir its counts, so the sum
// over the shards of one map is exact.
func (t *Tasks) RunTask(ctx context.Context, task *storagev1.StartTask) (backend.TaskProgress, error) {
	begun := false
	progress, err := shard.WithMap(t.shards, func(m *shard.Map) (backend.TaskProgress, error) {
		parts, err := t.startAll(ctx, m, task)
		begun = begun || len(parts) > 0
		finished := false
		if err == nil {
			finished, err = parts.wait(ctx)
		}
		progress := parts.progress(task.Id)
		progress.Finished = finished
		return progress, err
	})
	if begun {
		err = shard.PartlyDone(err)
	}
	return progress, err
}

// startAll starts or joins a task in each shard until one fails. Children take their parent's place in the order, so that callers
// with different maps agree on which shard is first.
func (t *Tasks) startAll(ctx context.Context, m *shard.Map, task *storagev1.StartTask) (parts shardTasks, err error) {
	for _, original := range m.First().Shards() {
		for _, id := range m.Descendants(original) {
			started, err := t.start(ctx, id, task)
			switch {
			case err != nil:
				return parts, err
			case started.GetFinished():
				parts = append(parts, shardTask{started: started})
			default:
				parts = append(parts, shardTask{started, t.enqueue(taskRef{id, task.Id})})
			}
		}
	}
	return parts, nil
}

// shardTask is one shard's part of a bulk operation, as a call of RunTask sees it.
type shardTask struct {
	// started is the task's state when the call started or joined it. run is nil if it had already finished.
	started *storagev1.Task
	run     *taskRun
}

type shardTasks []shardTask

// wait waits until all parts have finished, one has failed, or ctx ends.
func (parts shardTasks) wait(ctx context.Context) (finished bool, err error) {
	for _, part := range parts {
		if part.run == nil {
			continue
		}
		select {
		case <-part.run.done:
			if part.run.err != nil {
				return false, part.run.err
			}
		case <-ctx.Done():
			return false, nil
		}
	}
	return true, nil
}

// progress sums the latest known counts of the parts, including unfinished ones.
func (parts shardTasks) progress(id string) backend.TaskProgress {
	sum := backend.TaskProgress{ID: id}
	for _, part := range parts {
		latest := part.started
		if part.run != nil {
			latest = cmp.Or(part.run.task.Load(), latest)
		}
		sum.Done += latest.GetDoneCount()
		sum.Seen += latest.GetSeenCount()
		sum.Refused += latest.GetRefusedCount()
		sum.Notes = rows.AddNotes(sum.Notes, latest.GetNotes().GetNotes()...)
	}
	return sum
}

// start starts a task in a shard even if ctx has ended, so that a caller that disconnects does not leave the task in only some
// shards.
func (t *Tasks) start(ctx context.Context, shardID uint32, task *storagev1.StartTask) (*storagev1.Task, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), taskStartTimeout)
	defer cancel()
	res, err := t.do(ctx, shardID, &storagev1.Command{StartTask: task.CloneVT()})
	if err == nil && res.Refusal != nil {
		err = &shard.Refused{Refusal: res.Refusal}
	}
	return res.Task, err
}
