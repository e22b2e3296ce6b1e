package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	asDeadLetters = storagev1.ReleaseMode_RELEASE_MODE_DEAD_LETTERS
	asSkip        = storagev1.ReleaseMode_RELEASE_MODE_SKIP
	asRun         = storagev1.ReleaseMode_RELEASE_MODE_RUN
)

// restoredShard is a shard that a test puts in quarantine and releases.
type restoredShard struct {
	*recorder
	t *testing.T
}

// newRestorable returns a shard after about entries random entries.
func newRestorable(t *testing.T, seed uint64, entries int) restoredShard {
	return restoredShard{recordLog(seed, entries), t}
}

// restore puts the shard in quarantine, as if it was backed up now and restored after downMS.
func (r restoredShard) restore(downMS int64) {
	meta := rows.ReadMeta(r.s)
	meta.Quarantine = &storagev1.Quarantine{BackupMs: r.now, RestoredMs: r.now + downMS}
	r.s.Set(keys.Meta(), rows.MustEncode(meta.MarshalVT()))
	r.now += downMS
	r.m = Open(1, r.s)
}

// do applies a command and checks the invariants.
func (r restoredShard) do(cmd *storagev1.Command) result.Result {
	r.t.Helper()
	e := &storagev1.Entry{Term: r.term, StampMs: r.now, Commands: []*storagev1.Command{cmd}}
	r.log = append(r.log, e)
	results, _ := r.m.Apply(r.s, uint64(len(r.log)), e)
	checkInvariants(r.t, r.s)
	return results[0]
}

func (r restoredShard) must(cmd *storagev1.Command) result.Result {
	r.t.Helper()
	res := r.do(cmd)
	for _, item := range append(res.Items, result.Item{Refusal: res.Refusal}) {
		if item.Refusal != nil {
			r.t.Fatalf("%v: %+v", cmd, item.Refusal)
		}
	}
	return res
}

func releaseCommand(mode storagev1.ReleaseMode, untilMS int64, limit uint32) *storagev1.Command {
	return &storagev1.Command{ReleaseQuarantine: &storagev1.ReleaseQuarantine{Mode: mode, UntilMs: untilMS, Limit: limit}}
}

// release runs a release to its end as leaders would, restarting the machine before each step.
func (r restoredShard) release(mode storagev1.ReleaseMode, untilMS int64, limit uint32) (steps int) {
	r.t.Helper()
	for more := true; more; steps++ {
		if steps == 10_000 {
			r.t.Fatalf("the release does not end: %v", r.m.Meta().Quarantine)
		}
		r.m = Open(1, r.s)
		if more = r.must(r.releaseStep(mode, untilMS, limit)).More; more != quarantine.Active(r.s) {
			r.t.Fatalf("the step reports more=%t, but the quarantine is %v", more, r.m.Meta().Quarantine)
		}
	}
	return steps
}

func (r restoredShard) createJob(id string, s *storagev1.Schedule, change func(*storagev1.CreateJob)) {
	r.t.Helper()
	c := &storagev1.CreateJob{
		Tenant: "t", JobId: id, Hash: rows.EncodeU64(1), Schedule: s,
		Template: &storagev1.Template{Queue: "q", Retry: &storagev1.RetryPolicy{MaxAttempts: 1, MaxLost: 1}},
	}
	if change != nil {
		change(c)
	}
	r.must(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{c}}})
}

// fireAfter moves the clock by ms, fires what is due, and leases up to demand executions.
func (r restoredShard) fireAfter(ms int64, demand uint32) []*storagev1.Execution {
	r.t.Helper()
	r.now += ms
	return r.must(&storagev1.Command{Advance: &storagev1.Advance{
		Demand: []*storagev1.Demand{{ClaimId: "c", Worker: "w", Queues: []string{"q"}, Max: demand, LeaseMs: bound.HourMS}},
	}}).Leases
}

// report ends a lease. afterMS is the delay of the next attempt.
func (r restoredShard) report(e *storagev1.Execution, outcome string, afterMS int64) result.Item {
	r.t.Helper()
	return r.must(reportCommand(&storagev1.Completion{
		ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: outcomes[outcome], RetryAfterMs: afterMS, HasRetryAfter: true,
	})).Items[0]
}

func (r restoredShard) runTask(kind storagev1.TaskKind, filter *storagev1.Filter) *storagev1.Task {
	r.t.Helper()
	task := r.must(&storagev1.Command{StartTask: &storagev1.StartTask{Id: kind.String(), Kind: kind, Filter: filter}}).Task
	for !task.Finished {
		task = r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: task.Id}}).Task
	}
	return task
}

func (r restoredShard) restoredDeadLetters() []*storagev1.Execution {
	dead, _ := query.ListExecutions(r.s, &storagev1.Selection{
		States: []storagev1.ExecutionState{storagev1.ExecutionState_EXECUTION_STATE_DEAD}, DeadReason: storagev1.DeadReason_DEAD_REASON_RESTORED,
	}, nil, 1<<20, 1<<20)
	return dead
}

// outcomes lists a job's decided occurrences, with times in seconds after the start of the test.
func (r restoredShard) outcomes(jobID string) string {
	page, _ := query.ReadOccurrences(r.s, query.OccurrenceQuery{Tenant: "t", JobID: jobID, NowMS: r.now}, nil, 100)
	var list []string
	for _, o := range page.List {
		if from := (o.FromMS - epochMS) / 1000; o.Execution != nil {
			list = append(list, fmt.Sprintf("%d %s", from, state(o.Execution.State)))
		} else {
			list = append(list, fmt.Sprintf("%d-%d %s x%d", from, (o.ToMS-epochMS)/1000, o.Why, o.Count))
		}
	}
	return strings.Join(list, ", ")
}

func (r restoredShard) expectOutcomes(jobID, want string) {
	r.t.Helper()
	if got := r.outcomes(jobID); got != want {
		r.t.Errorf("job %s has\n%s\nwant\n%s", jobID, got, want)
	}
}

func everyMinute() *storagev1.Schedule {
	return &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: bound.MinuteMS}}
}

func TestNothingStartsInQuarantine(t *testing.T) {
	for _, seed := range seeds(t, 5) {
		r := newRestorable(t, seed, 200)
		r.restore(bound.HourMS)
		before, refused := r.m.Meta().CloneVT(), 0
		for range 200 {
			cmd := r.command()
			if res := r.do(cmd); res.Refusal != nil && res.Refusal.Message == quarantine.Refusal().Message {
				refused++
			}
		}
		after := r.m.Meta()
		if after.Fencing != before.Fencing || after.AcceptedTotal != before.AcceptedTotal || after.SucceededTotal != before.SucceededTotal ||
			after.Leased != before.Leased || after.LowWaterMs > before.LowWaterMs || after.EventTrimmed != before.EventTrimmed || refused == 0 {
			t.Errorf("seed %d: with %d refusals, the shard went from\n%v\nto\n%v", seed, refused, before, after)
		}
	}
}

// After a release, no command except a requeue or a new request may start work that was due before its time.
func TestReleasedRandomShardsNeverRunThePast(t *testing.T) {
	const stepCancelledAtOnce, stepCancelledLater = 14976144989844801799, 4482661580660425623
	for _, seed := range append(seeds(t, 10), stepCancelledAtOnce, stepCancelledLater) {
		mode := []storagev1.ReleaseMode{asDeadLetters, asSkip}[seed%2]
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			r := newRestorable(t, seed, 250)
			r.restore([]int64{1000, 20_000, bound.HourMS}[seed%3])
			for range 10 {
				r.do(r.command())
			}
			before, untilMS := r.m.Meta().CloneVT(), r.now
			preview := quarantine.ReleasePreview{UntilMS: untilMS, MaxRows: 1000, MaxQueues: 10}
			preview.Add(r.s)
			laterRetries := r.laterRetries(untilMS)
			r.release(mode, untilMS, 1+uint32(seed%5))

			meta, due := r.m.Meta(), preview.Total
			if meta.Ready+rows.HeldRows(meta)+meta.Leased != 0 || meta.AutoPausedTotal != before.AutoPausedTotal {
				t.Fatalf("after the release: %v", meta)
			}
			// The release ends every run, whose retrying steps are cancelled by its last entry or by a later one.
			if later := laterRetries.others + laterRetries.steps; meta.Retrying < laterRetries.others || meta.Retrying > later ||
				due.Retrying != before.Retrying-later {
				t.Fatalf("of %d retries, %d were previewed and %d remain; due later: %+v", before.Retrying, due.Retrying, meta.Retrying, laterRetries)
			}
			if q := meta.Released; q.Executions > due.Ready+due.Held+due.Leased+due.Retrying+due.OneShotJobs ||
				q.RecurringJobs > due.RecurringJobs || q.StoppedTasks != preview.Tasks || meta.FiredTotal-before.FiredTotal != due.OneShotJobs {
				t.Errorf("released %v, previewed %+v", q, preview)
			}
			if n := uint64(len(r.restoredDeadLetters())); mode == asDeadLetters && n != meta.Released.Executions || mode == asSkip && n != 0 {
				t.Errorf("%d dead letters after %v", n, meta.Released)
			}
			verdicts(t, r.s)
			r.expectNothingStartsUpTo(untilMS)
		})
	}
}

// laterRetries counts the retries that are due after untilMS.
func (r restoredShard) laterRetries(untilMS int64) (n struct{ steps, others uint64 }) {
	rows.ScanPrefix(r.s, []byte{keys.KindRetrying}, func(key, value []byte) bool {
		switch id := keys.MustIdentity(key); {
		case rows.RetryTime(key, value) <= untilMS:
		case id.IsStep():
			n.steps++
		default:
			n.others++
		}
		return true
	})
	return n
}

func (r restoredShard) expectNothingStartsUpTo(untilMS int64) {
	isDueLater := map[keys.Identity]bool{}
	retrying, _ := query.ListExecutions(r.s, selectState("", storagev1.ExecutionState_EXECUTION_STATE_RETRYING), nil, 1<<20, 1<<20)
	for _, e := range retrying {
		isDueLater[keys.IdentityOf(e)] = e.ReadyMs > untilMS && !rows.IsStep(e)
	}
	for range 200 {
		r.now += 1 + r.rng.Int64N(3000)
		cmd := r.command()
		if cmd.RequeueDead != nil || cmd.StartBackfill != nil || cmd.GetStartTask().GetKind() == storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD {
			continue
		}
		r.do(cmd)
		live, _ := query.ListExecutions(r.s, selectState("", storagev1.ExecutionState_EXECUTION_STATE_READY), nil, 1<<20, 1<<20)
		search.ScanLeases(r.s, func(e *storagev1.Execution) bool { live = append(live, e.CloneVT()); return true })
		for _, e := range live {
			if e.NominalMs+e.OffsetMs <= untilMS && !isDueLater[keys.IdentityOf(e)] {
				r.t.Fatalf("%v started %v, which was due by %d", cmd, e, untilMS)
			}
		}
	}
}

func TestReleaseAsRunOnlyEndsLeases(t *testing.T) {
	const stepAskedToStop, itemAskedToStop, readyStepOfCancelledRun = 8821940463644248238, 12824045045980479923, 1447743608092278101
	const runCancelledByLastEntry = 15589928386277183399
	for _, seed := range append(seeds(t, 5), stepAskedToStop, itemAskedToStop, readyStepOfCancelledRun, runCancelledByLastEntry) {
		r := newRestorable(t, seed, 250)
		r.restore(bound.HourMS)
		before := r.m.Meta().CloneVT()
		hasStoppingStep := map[keys.Identity]bool{}
		search.ScanLeases(r.s, func(e *storagev1.Execution) bool {
			if rows.IsStep(e) && e.CancelRequested {
				hasStoppingStep[keys.RunIdentity(keys.IdentityOf(e))] = true
			}
			return true
		})
		// Ready steps may end with a run that has stopped, or that has asked a step to stop. The list includes held steps, which Ready does
		// not count, so the subtraction stops at zero.
		ready, _ := query.ListExecutions(r.s, selectState("", storagev1.ExecutionState_EXECUTION_STATE_READY), nil, 1<<20, 1<<20)
		for _, e := range ready {
			if !rows.IsStep(e) || before.Ready == 0 {
				continue
			}
			if run := keys.RunIdentity(keys.IdentityOf(e)); hasStoppingStep[run] || rows.ReadRun(r.s, &run).GetStopped() && !e.CleansUp {
				before.Ready--
			}
		}
		r.release(asRun, r.now, 2)
		// A strict time limit that ran out during the outage allows no further attempt. A run that had timed out, or whose step was asked
		// to stop, fails when its leases end.
		dead, _ := query.ListExecutions(r.s, selectState("", storagev1.ExecutionState_EXECUTION_STATE_DEAD), nil, 1<<20, 1<<20)
		for _, e := range dead {
			policy := spec.RetryOf(e)
			wasStopping := strings.HasPrefix(e.Error, "run timed out") || !rows.IsStep(e) && hasStoppingStep[keys.RunIdentity(keys.IdentityOf(e))]
			if e.FinishedMs >= r.now && (wasStopping || policy.GetStrictMaxElapsed() && policy.MaxElapsedMs <= bound.HourMS) {
				before.Dead++
			}
		}
		if m := r.m.Meta(); m.Leased != 0 || m.Dead != before.Dead || m.Waiting != before.Waiting || m.Retrying != before.Retrying ||
			m.Ready < before.Ready || m.LostTotal != before.LostTotal {
			t.Errorf("seed %d: the shard went from\n%v\nto\n%v", seed, before, m)
		}
	}
}

func TestRestoredLeaseRunsAgainWithoutUsingAnAttempt(t *testing.T) {
	r := newRestorable(t, 1, 0)
	r.createJob("a", &storagev1.Schedule{DelayMs: 1000}, nil)
	old := r.fireAfter(1000, 1)[0].CloneVT()
	r.restore(bound.HourMS)
	done := &storagev1.Command{Completions: &storagev1.Completions{Items: []*storagev1.Completion{
		{ExecutionId: keys.ExecutionID(old), Fencing: old.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED},
	}}}
	if got := r.do(done).Items[0].Refusal; got == nil || got.Code != result.FailedPrecondition || !strings.Contains(got.Message, "carillon backup release") {
		t.Errorf("a completion in quarantine: %+v", got)
	}
	r.release(asRun, r.now, 10)
	claim := &storagev1.Claim{ClaimId: "c2", Picks: [][]byte{keys.Ready(old)}}
	if got := r.must(&storagev1.Command{Claim: claim}).Leases; len(got) != 1 || got[0].Attempt != 1 || got[0].Fencing <= old.Fencing {
		t.Errorf("leased %v after %v", got, old)
	}
}

func TestReleaseRecordsAnOutcomeForEachOccurrence(t *testing.T) {
	for mode, ended := range map[storagev1.ReleaseMode]string{asDeadLetters: "dead", asSkip: "skipped"} {
		r := newRestorable(t, 1, 0)
		r.createJob("queued", everyMinute(), func(c *storagev1.CreateJob) {
			c.Overlap, c.PauseAfterFailures = storagev1.Overlap_OVERLAP_QUEUE_ALL, 1
		})
		r.createJob("paused", everyMinute(), func(c *storagev1.CreateJob) { c.Paused = true })
		r.createJob("jitter", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 5 * bound.MinuteMS}, SpreadMs: 5000, OffsetMs: 1}, nil)
		r.createJob("cron", &storagev1.Schedule{Cron: &storagev1.Cron{Lines: []string{"* * * * *"}}}, func(c *storagev1.CreateJob) {
			c.HorizonFromMs = epochMS
			c.Horizon = &storagev1.Horizon{NextMs: []int64{epochMS + 3*bound.MinuteMS}, ToMs: epochMS + 3*bound.MinuteMS}
		})
		r.createJob("due", &storagev1.Schedule{DelayMs: 10 * bound.MinuteMS}, nil)
		r.createJob("due-paused", &storagev1.Schedule{DelayMs: 10 * bound.MinuteMS}, func(c *storagev1.CreateJob) { c.Paused = true })
		r.createJob("later", &storagev1.Schedule{DelayMs: 10*bound.MinuteMS + 1}, nil)
		r.fireAfter(bound.MinuteMS, 1)
		r.fireAfter(bound.MinuteMS, 0)
		r.restore(bound.HourMS)
		r.release(mode, epochMS+10*bound.MinuteMS, 10)

		r.expectOutcomes("queued", "60 "+ended+", 120-120 skipped_restored x1, 180-600 skipped_restored x8, 660-660 waiting x1")
		r.expectOutcomes("paused", "60-600 skipped_restored x10, 660-660 paused x1")
		r.expectOutcomes("jitter", "300-300 skipped_restored x1, 600-600 waiting x1")
		r.expectOutcomes("cron", "180-600 skipped_restored x8")
		r.expectOutcomes("due", "600 "+ended)
		r.expectOutcomes("due-paused", "600 "+ended)
		r.expectOutcomes("later", "600 waiting")
		if j := rows.ReadJob(r.s, "t", "queued"); j.State != storagev1.JobState_JOB_STATE_ACTIVE || j.Failures != 0 {
			t.Errorf("the release counted as a failure: %v", j)
		}
		if q, totals := r.m.Meta().Released, r.m.Totals(); q.Executions != 3 || q.RecurringJobs != 4 || q.Occurrences != 28 ||
			totals.DeadRestored+totals.SkippedRestored != 31 || totals.DeadFailed+totals.DeadPoisoned != 0 {
			t.Errorf("released %v with the totals %+v", q, totals)
		}
	}
}

func TestRestoredDeadLetterCanBeRequeuedWithoutHavingStarted(t *testing.T) {
	r := newRestorable(t, 1, 0)
	r.createJob("a", &storagev1.Schedule{DelayMs: 1000}, func(c *storagev1.CreateJob) { c.Template.StartDeadlineMs = bound.MinuteMS })
	r.fireAfter(1000, 0)
	r.restore(bound.HourMS)
	r.release(asDeadLetters, r.now, 10)
	r.must(&storagev1.Command{RequeueDead: &storagev1.RequeueDead{
		ExecutionIds: []string{keys.ExecutionID(r.restoredDeadLetters()[0])},
		Order:        &storagev1.DeadLetterOrder{HasPayload: true, Payload: make([]byte, 2*bound.InlinePayloadBytes)},
	}})
	r.fireAfter(1000, 0)
	ready, _ := query.ListExecutions(r.s, selectState("", storagev1.ExecutionState_EXECUTION_STATE_READY), nil, 10, 100)
	if len(ready) != 1 || ready[0].Restored {
		t.Errorf("ready: %v; outcomes: %s", ready, r.outcomes("a"))
	}
}

func TestReleaseStopsBackfillsAndRequeues(t *testing.T) {
	r := newRestorable(t, 1, 0)
	r.createJob("a", everyMinute(), nil)
	backfill := r.must(&storagev1.Command{StartBackfill: &storagev1.StartBackfill{
		Tenant: "t", JobId: "a", Id: "b", Hash: []byte{1}, FromMs: r.now - 5*bound.MinuteMS, ToMs: r.now - 1, Max: 10, InTurn: true,
	}}).Task.Id
	r.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: backfill}})
	r.must(&storagev1.Command{StartTask: &storagev1.StartTask{Id: "requeue", Kind: storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD}})
	r.restore(1000)
	r.release(asDeadLetters, r.now, 1)
	if b := rows.ReadTask(r.s, backfill); !b.Finished || !b.Backfill.Cancelled || b.DoneCount != 1 || !rows.ReadTask(r.s, "requeue").Finished {
		t.Errorf("tasks: %v", rows.Tasks(r.s))
	}
}

func TestReleaseKeepsItsModeAndTime(t *testing.T) {
	r := newRestorable(t, 1, 0)
	expectRefusal := func(cmd *storagev1.Command, want string) {
		t.Helper()
		if got := r.do(cmd).Refusal; got == nil || !strings.Contains(got.Field+": "+got.Message, want) {
			t.Errorf("%v: refusal %+v, want %q", cmd, got, want)
		}
	}
	r.createJob("a", everyMinute(), nil)
	expectRefusal(releaseCommand(asSkip, r.now, 0), "not restored")
	r.restore(bound.HourMS)
	expectRefusal(releaseCommand(0, r.now, 0), "mode: unknown")
	expectRefusal(releaseCommand(asSkip, 0, 0), "until: out of range")
	r.must(releaseCommand(asSkip, r.now, 0))
	expectRefusal(&storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "t", JobId: "a"}}, "in quarantine")
	for range 2 { // during the release, and after it
		expectRefusal(releaseCommand(asRun, r.now, 0), "another mode or time")
		expectRefusal(releaseCommand(asSkip, r.now-1, 0), "another mode or time")
		r.release(asSkip, r.now, 10)
	}
	if q := r.m.Meta().Released; q.Occurrences != 60 {
		t.Errorf("released %v", q)
	}
}

func TestReleaseStepsAndPreviewsAreBounded(t *testing.T) {
	r := newRestorable(t, 1, 0)
	create := &storagev1.CreateJobs{}
	for i := range quarantine.MaxReleaseStep + 1 {
		create.Items = append(create.Items, &storagev1.CreateJob{
			Tenant: "t", JobId: fmt.Sprint(i), Hash: rows.EncodeU64(1), Schedule: &storagev1.Schedule{DelayMs: 1},
			Template: &storagev1.Template{Queue: fmt.Sprint("q", i%3)},
		})
	}
	r.must(&storagev1.Command{CreateJobs: create})
	r.restore(1000)
	const jobs = quarantine.MaxReleaseStep + 1
	for _, c := range []struct {
		rows, queues              int
		moreJobs, moreQueueCounts bool
	}{{jobs, 3, false, false}, {jobs - 1, 3, true, true}, {jobs, 2, false, true}} {
		p := quarantine.ReleasePreview{UntilMS: r.now, MaxRows: c.rows, MaxQueues: c.queues}
		if p.Add(r.s); p.Total.OneShotJobs != uint64(c.rows) || len(p.Queues) != c.queues || p.JobsIncomplete != c.moreJobs ||
			p.QueuesIncomplete != c.moreQueueCounts {
			t.Errorf("with the limits %+v: %+v", c, p)
		}
	}
	if res := r.must(releaseCommand(asDeadLetters, r.now, bound.MaxBatch)); !res.More || r.m.Meta().Dead != quarantine.MaxReleaseStep {
		t.Errorf("the first step made %d dead letters", r.m.Meta().Dead)
	}
	if r.release(asDeadLetters, r.now, bound.MaxBatch); r.m.Meta().Dead != jobs {
		t.Errorf("the release made %d dead letters", r.m.Meta().Dead)
	}
}

func TestReleaseLeavesLaterAttemptsPending(t *testing.T) {
	for mode, ended := range map[storagev1.ReleaseMode]string{asDeadLetters: "dead", asSkip: "skipped"} {
		for _, outcome := range []string{"snoozed", "failed"} {
			r := newRestorable(t, 1, 0)
			for id, delayMS := range map[string]int64{"due": bound.HourMS, "later": bound.HourMS + 1} {
				r.createJob(id, &storagev1.Schedule{AtMs: r.now}, func(c *storagev1.CreateJob) { c.Template.Retry.MaxAttempts = 2 })
				r.report(r.fireAfter(0, 1)[0], outcome, delayMS)
			}
			r.restore(bound.HourMS)
			p := quarantine.ReleasePreview{UntilMS: r.now, MaxRows: 10, MaxQueues: 10}
			if p.Add(r.s); p.Total.Retrying != 1 || p.Queues["q"].Retrying != 1 || p.QueuesIncomplete {
				t.Errorf("the preview is %+v", p)
			}
			r.release(mode, r.now, 10)
			r.expectOutcomes("due", "0 "+ended)
			r.expectOutcomes("later", "0 retrying")
			if leases := r.fireAfter(1, 2); len(leases) != 1 {
				t.Errorf("%d executions ran at the time of the later attempt", len(leases))
			}
		}
	}
}

func TestTasksRemoveWorkInQuarantine(t *testing.T) {
	for _, isReleasing := range []bool{false, true} {
		r := newRestorable(t, 1, 0)
		r.createJob("dead", &storagev1.Schedule{AtMs: r.now}, nil)
		r.report(r.fireAfter(0, 1)[0], "final", 0)
		for _, id := range []string{"cancel", "delete", "keep"} {
			r.createJob(id, &storagev1.Schedule{DelayMs: 1000}, nil)
		}
		r.createJob("a", &storagev1.Schedule{DelayMs: 1000}, func(c *storagev1.CreateJob) { c.Tenant = "gone" })
		r.must(&storagev1.Command{StartTask: &storagev1.StartTask{Id: "requeue", Kind: taskKinds["requeue"]}})
		if r.restore(1000); isReleasing {
			r.must(releaseCommand(asRun, r.now, 0))
		}
		if r.do(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "requeue"}}).Refusal == nil {
			t.Error("a requeue continued in quarantine")
		}
		r.must(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "gone", Version: 1, Deleting: true}})
		for kind, filter := range map[storagev1.TaskKind]*storagev1.Filter{
			cancelKind: {Tenant: "t", IdPrefix: "cancel"}, deleteKind: {Tenant: "t", IdPrefix: "delete"}, taskKinds["purge"]: {Tenant: "t"},
			storagev1.TaskKind_TASK_KIND_DELETE_TENANT: {Tenant: "gone"},
		} {
			if task := r.runTask(kind, filter); task.DoneCount != 1 {
				t.Errorf("the task ended as %v", task)
			}
		}
		r.release(asRun, r.now, 10)
		if leases := r.fireAfter(1, 10); len(leases) != 1 || leases[0].JobId != "keep" {
			t.Errorf("after the release, %v ran", leases)
		}
	}
}
