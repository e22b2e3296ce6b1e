package fsm

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TestSplitShardsBehaveLikeTheUnsplitShard runs one random workload on a shard that never splits and on one that splits twice.
// Every request must get the same result from both, and their jobs, executions, receipts and counts must stay the same.
func TestSplitShardsBehaveLikeTheUnsplitShard(t *testing.T) {
	const deleteWithFewHints, requeueAtEndOfSequence = 1936725094415824228, 10874924154821474317
	for _, seed := range append(seeds(t, 8), deleteWithFewHints, requeueAtEndOfSequence) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			w := &splitWorkload{t: t, whole: newRecorder(seed, bound.MaxLevel), parts: newTestCluster(seed, 1), copies: map[*recorder]*copier{}}
			w.play(300)
			w.split(0, 2, keys.Slots/2)
			w.play(150)
			second := int(seed % 2)
			w.split(second, 4, uint32(keys.Slots/4+second*keys.Slots/2))
			w.play(200)
			w.finishBackgroundWork()
			for _, targets := range []int{1, 4} {
				expectSame(t, "restored rows", w.parts.restore(t, targets).contents(t), w.parts.contents(t))
			}
			for range 3 {
				w.whole.now += 30 * bound.DayMS
				w.broadcast(&storagev1.Command{Housekeep: &storagev1.Housekeep{EventsMaxAgeMs: bound.DayMS}})
			}
			w.compare()
		})
	}
}

// splitWorkload draws commands for the shard whole, and also routes them to the shards in parts.
//
// Shards number their jobs and leases independently. To make their rows comparable, each command names one job, and starts from the
// numbers of whole. The workload has no limits, because those depend on the number of shards.
type splitWorkload struct {
	t      *testing.T
	whole  *recorder
	parts  *testCluster
	copies map[*recorder]*copier
	index  uint64
}

func (w *splitWorkload) apply(r *recorder, cmd *storagev1.Command) result.Result {
	if w.copies[r] == nil {
		w.copies[r] = &copier{}
	}
	w.index++
	r.now = w.whole.now
	e := &storagev1.Entry{Term: w.whole.term, StampMs: r.now, Commands: []*storagev1.Command{cmd.CloneVT()}}
	results, _ := r.m.Apply(w.copies[r].mirror(r.s), w.index, e)
	w.copies[r].step(w.t, r.s, 8)
	for _, lease := range results[0].Leases {
		w.whole.lease[lease.Fencing] = keys.ExecutionID(lease)
	}
	return results[0]
}

// split splits the shard at an index while the workload continues. The heir takes its index.
func (w *splitWorkload) split(index int, heirID, pivot uint32) {
	parent := w.parts.shards[index]
	s := splitInto(parent.m.tx.Shard, heirID, pivot)
	w.apply(parent, beginSplit(s))
	w.play(100)
	for range 3 { // so that the seal finds unfinished tasks
		w.whole.n++
		start := w.whole.filterTask()
		if w.broadcast(start); len(w.parts.shards) == 1 {
			w.route(&storagev1.Command{StepTask: &storagev1.StepTask{Id: start.StartTask.Id, Limit: 6}})
		}
	}
	w.apply(parent, sealSplit(s))
	heir, other := w.copies[parent].finish(w.t, parent.s)
	w.parts.shards[index] = &recorder{rng: parent.rng, s: heir, m: Open(s.Heir, heir)}
	w.parts.shards = append(w.parts.shards, &recorder{s: other, m: Open(s.Other, other)})
	for slot := pivot; slot < keys.Slots && w.parts.slots[slot] == uint32(index+1); slot++ {
		w.parts.slots[slot] = uint32(len(w.parts.shards))
	}
	w.broadcast(w.whole.leader())
	w.compare()
}

func (w *splitWorkload) play(commands int) {
	for i := range commands {
		now := w.whole.now
		cmd := w.whole.command()
		w.whole.now = now + w.whole.rng.Int64N(3000) // without jumps, one Advance fires everything that is due
		w.route(cmd)
		if w.finishPartialReleases(); i%50 == 49 {
			w.compare()
		}
	}
}

// finishPartialReleases completes the release tasks that a shard did not start because it had nothing to release. Later, such a
// task would also release what another pause has stopped, earlier in whole than in that shard.
func (w *splitWorkload) finishPartialReleases() {
	for _, task := range slices.Clone(w.whole.m.tasks.Releasing()) {
		if slices.ContainsFunc(w.parts.shards, func(r *recorder) bool { return rows.ReadTask(r.s, task.Id) == nil }) {
			w.broadcast(&storagev1.Command{StepTask: &storagev1.StepTask{Id: task.Id}})
		}
	}
}

func (w *splitWorkload) route(c *storagev1.Command) {
	switch {
	case c.CreateJobs != nil:
		sendEach(w, c, &c.CreateJobs.Items, jobNamedBy)
	case c.Expand != nil:
		sendEach(w, c, &c.Expand.Items, jobNamedBy)
	case c.Claim != nil:
		sendEach(w, c, &c.Claim.Picks, func(key []byte) keys.JobRef {
			if key[0] == keys.KindTimer {
				id := keys.MustTimer(key).ID
				return keys.JobRef{Tenant: id.Tenant, JobID: id.JobID}
			}
			return jobOfExecution(keys.MustIdentity(key).String())
		})
	case c.Heartbeats != nil:
		sendEach(w, c, &c.Heartbeats.Items, func(h *storagev1.Heartbeat) keys.JobRef { return jobOfExecution(h.ExecutionId) })
	case c.Completions != nil:
		sendEach(w, c, &c.Completions.Items, func(r *storagev1.Completion) keys.JobRef { return jobOfExecution(r.ExecutionId) })
	case c.RequeueDead != nil:
		sendEach(w, c, &c.RequeueDead.ExecutionIds, jobOfExecution)
	case c.PurgeDead != nil:
		sendEach(w, c, &c.PurgeDead.ExecutionIds, jobOfExecution)
	case c.CancelExecution != nil, c.RetryExecution != nil:
		w.send(c, jobOfExecution(c.CancelExecution.GetExecutionId()+c.RetryExecution.GetExecutionId()))
	case c.DeleteJob != nil:
		// A bulk delete would cancel what the hints miss, but only in the shards where it deletes a job itself.
		c.DeleteJob.Hints, _ = query.LiveExecutionKeys(w.whole.s, c.DeleteJob.Tenant, c.DeleteJob.JobId, bound.MaxBatch)
	case c.StepTask != nil:
		if task := rows.ReadTask(w.whole.s, c.StepTask.Id); task.GetBackfill() != nil || len(w.parts.shards) == 1 {
			w.send(c, jobNamedBy(task.GetFilter()))
		} else {
			if task.GetKind() == storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD {
				w.purgeOvertaken()
			}
			c.StepTask.Limit = bound.MaxBatch // the executions that one step requeues share a payload row
			w.broadcast(c)
		}
	case c.Advance != nil:
		w.broadcast(&storagev1.Command{Advance: &storagev1.Advance{}})
	case c.PutQueue != nil:
		c.PutQueue.Limits = nil
		w.broadcast(c)
	case c.PutTenant != nil:
		c.PutTenant.Limits = nil
		w.broadcast(c)
	case c.PutPauseRule != nil, c.StartTask != nil, c.Housekeep != nil, c.PutAudit != nil:
		w.broadcast(c)
	}
	for _, named := range []jobNamer{c.PutJob.GetJob(), c.UpdateJob, c.DeleteJob, c.TriggerJob, c.StartBackfill, c.CancelBackfill} {
		if named.GetJobId() != "" {
			w.send(c, jobNamedBy(named))
		}
	}
}

// purgeOvertaken removes the dead letters that have left their sequences. A bulk requeue would number them differently in each shard.
func (w *splitWorkload) purgeOvertaken() {
	purge := &storagev1.Command{PurgeDead: &storagev1.PurgeDead{}}
	rows.ScanKind(w.whole.s, keys.KindDead, func(key, value []byte) bool {
		if e := rows.DecodeExecution(key, value); e.Template.Sequence != nil && !rows.HoldsPosition(e) {
			purge.PurgeDead.ExecutionIds = append(purge.PurgeDead.ExecutionIds, keys.MustIdentity(key).String())
		}
		return true
	})
	w.route(purge)
}

type jobNamer interface {
	GetTenant() string
	GetJobId() string
}

func jobNamedBy[T jobNamer](m T) keys.JobRef {
	return keys.JobRef{Tenant: m.GetTenant(), JobID: m.GetJobId()}
}

func jobOfExecution(executionID string) keys.JobRef {
	id, _ := keys.ParseExecutionID(executionID) // any shard refuses a malformed one
	return keys.JobRef{Tenant: id.Tenant, JobID: id.JobID}
}

// sendEach sends a batch one item at a time.
func sendEach[T any](w *splitWorkload, c *storagev1.Command, items *[]T, jobOf func(T) keys.JobRef) {
	for _, item := range *items {
		*items = []T{item}
		w.send(c, jobOf(item))
	}
}

func (w *splitWorkload) alignNumbers(r *recorder) {
	meta, whole := r.m.Meta(), w.whole.m.Meta()
	meta.Fencing, meta.Incarnation = whole.Fencing, whole.Incarnation
}

// send applies a command to the shard of a job, and compares the results.
func (w *splitWorkload) send(c *storagev1.Command, job keys.JobRef) {
	r := w.parts.shardOf(job.Tenant, job.JobID)
	w.alignNumbers(r)
	if got, want := describeResult(w.apply(r, c)), describeResult(w.apply(w.whole, c)); got != want {
		w.t.Fatalf("%v:\n got %s\nwant %s", c, got, want)
	}
}

func describeResult(r result.Result) (text string) {
	for _, item := range append(r.Items, result.Item{Refusal: r.Refusal}) {
		refusal := item.Refusal
		item.Refusal = nil
		text += fmt.Sprintf("%+v %+v ", refusal, item)
	}
	return text + fmt.Sprint(r.Job, r.Put, r.ExecutionID, r.Leases, r.Task)
}

// broadcast applies a command to every shard until it has no more to do.
func (w *splitWorkload) broadcast(c *storagev1.Command) {
	for _, r := range w.everyShard() {
		for w.alignNumbers(r); w.apply(r, c).More; {
		}
	}
}

// everyShard ends with whole, so that the others see its numbers from before a command.
func (w *splitWorkload) everyShard() []*recorder {
	return append(slices.Clone(w.parts.shards), w.whole)
}

// finishBackgroundWork completes the bulk tasks and counts the usage, which Check then compares with the rows.
func (w *splitWorkload) finishBackgroundWork() {
	for _, task := range rows.Tasks(w.whole.s) {
		w.route(&storagev1.Command{StepTask: &storagev1.StepTask{Id: task.Id}})
	}
	for _, r := range w.everyShard() {
		w.apply(r, &storagev1.Command{CountUsage: permits.UsageBefore(r.s, func() bool { return true })})
	}
	w.compare()
}

func (w *splitWorkload) compare() {
	w.t.Helper()
	for _, r := range w.parts.shards {
		checkInvariants(w.t, r.s)
	}
	whole := &testCluster{slots: evenSlots(1), shards: []*recorder{w.whole}}
	expectSame(w.t, "rows", w.parts.contents(w.t), whole.contents(w.t))
	expectSame(w.t, "totals", w.parts.totals(), whole.totals())
	expectSame(w.t, "sums", w.parts.sharedSums(), whole.sharedSums())
}

// sharedSums adds up the shards' parts of tasks and usage, and counts their monitors.
func (c *testCluster) sharedSums() map[string]int64 {
	sums := map[string]int64{}
	for _, r := range c.shards {
		for _, task := range rows.Tasks(r.s) {
			if !task.DryRun || task.Kind != cancelKind { // which starts again, and so counts at another time
				sums["done by "+task.Id] += int64(task.DoneCount)
			}
		}
		permits.ScanUsage(r.s, func(u result.UsageRef) {
			sums["jobs of "+u.Tenant] += u.Usage.PendingJobs
			sums["bytes of "+u.Tenant] += u.Usage.StoredBytes
		})
		r.s.Scan([]byte{keys.KindMonitor}, []byte{keys.KindMonitor + 1}, func(key, value []byte) bool {
			sums[string(key)+string(value)]++
			return true
		})
	}
	return sums
}

func expectSame[V comparable](t *testing.T, what string, got, want map[string]V) {
	t.Helper()
	for _, key := range slices.AppendSeq(slices.Sorted(maps.Keys(want)), maps.Keys(got)) {
		if got[key] != want[key] {
			t.Fatalf("%s: %q is %#v, want %#v", what, key, got[key], want[key])
		}
	}
}
