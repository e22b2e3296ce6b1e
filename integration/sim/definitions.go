package sim

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// definition returns a random definition for a job.
func (w *crew) definition(j job) *storagev1.CreateJob {
	c := w.c
	d := &storagev1.CreateJob{
		Tenant: j.tenant, JobId: j.id, Schedule: w.schedule(), CatchUp: storagev1.CatchUp(1 + c.rng.IntN(3)), Labels: w.labels(),
		Template: w.template(),
	}
	if isRecurring(d.Schedule) && c.rng.IntN(3) == 0 {
		d.Overlap, d.StrictOverlap = storagev1.Overlap_OVERLAP_SKIP, !c.runsOldRelease() && c.rng.IntN(2) == 0
	}
	return d
}

func (w *crew) labels() []*storagev1.KeyValue {
	return []*storagev1.KeyValue{{Key: "team", Value: oneOf(w.c, "a", "b")}}
}

func (w *crew) template() *storagev1.Template {
	c := w.c
	t := &storagev1.Template{
		Queue: oneOf(c, "q0", "q1", limitedQueue), Priority: uint32(c.rng.IntN(10)), FairnessKey: oneOf(c, "", "a", "b"),
		LeaseMs: leaseMS, AttemptTimeoutMs: w.attemptTimeout(), RetentionMs: oneOf[int64](c, 0, 1000), Payload: make([]byte, c.rng.IntN(2000)),
		Retry: &storagev1.RetryPolicy{
			MaxAttempts: uint32(1 + c.rng.IntN(4)), MaxLost: uint32(c.rng.IntN(3)),
			FirstDelayMs: oneOf[int64](c, 100, 800), FactorThousandths: 2000, MaxDelayMs: 1000, JitterThousandths: 100,
		},
	}
	if !c.runsOldRelease() {
		t.Retry.MaxElapsedMs = oneOf[int64](c, 0, 0, 2000)
		t.Retry.StrictMaxElapsed = t.Retry.MaxElapsedMs > 0 && t.Priority%2 == 0
		t.AtMostOnce = t.Priority == 4
	}
	t.SafeDefaults = t.Priority != 6 && c.atLevel(bound.SafeDefaultsLevel)
	if t.Priority%3 == 0 {
		t.Retry.MaxAttempts = defaultAttempts
	}
	return t
}

// defaultAttempts stands for an omitted limit, with which a job follows its queue's retry policy. If there is none, a job with safe
// defaults has safeAttempts.
const defaultAttempts, safeAttempts = 5, 20

// queueRetry returns a retry policy for a queue, or nil.
func (w *crew) queueRetry() *storagev1.RetryPolicy {
	if w.frozen%3 == 0 {
		return nil
	}
	return &storagev1.RetryPolicy{MaxAttempts: uint32(1 + w.frozen%4), FirstDelayMs: 100, FactorThousandths: 2000, MaxDelayMs: 1000}
}

// checkMaxAttempts checks T1: a new attempt has its job's limit of attempts, or else its queue's, but is never beyond the limit.
func (in *entry) checkMaxAttempts(e *storagev1.Execution) {
	want := e.Template.Retry.GetMaxAttempts()
	if queue := in.s.queues[e.Template.Queue].GetRetry(); queue != nil && want == defaultAttempts {
		want = max(queue.MaxAttempts, e.Attempt-e.BudgetBase)
	} else if want == defaultAttempts && e.Template.SafeDefaults {
		want = safeAttempts
	}
	if e.Template.AtMostOnce {
		want = 1
	}
	if got := spec.RetryOf(e).GetMaxAttempts(); got != want {
		in.c.fail("T1: shard %d: %s may have %d attempts, want %d", in.shard, keys.ExecutionID(e), got, want)
	}
}

// checkPrefetch checks that a lease is not prefetched if losing it would make a dead letter.
func (in *entry) checkPrefetch(e *storagev1.Execution) {
	if !e.Prefetched {
		return
	}
	if spec.StartsOnce(e) || spec.AttemptsSpent(e) || spec.ConsecutiveLostLeases(e) > 0 {
		in.c.fail("shard %d: %s is prefetched in attempt %d", in.shard, keys.ExecutionID(e), e.Attempt)
	}
	in.c.count(prefetched)
}

// checkOverlap checks S8 for a new lease: a job with safe defaults and an overlap policy has no other, whatever started either. An update
// may have brought the policy while several executions were running, so jobs that have changed are left out.
func (in *entry) checkOverlap(e *storagev1.Execution) {
	if e.ExtraRun && e.WasBlocked {
		in.c.count(extraRunWaited)
	}
	if e.OneShot || isStep(e.Kind) || !e.Template.SafeDefaults {
		return
	}
	j := rows.ReadJob(in.rows, e.Tenant, e.JobId)
	if j.GetIncarnation() != e.Incarnation || j.Version != 1 || j.Overlap <= storagev1.Overlap_OVERLAP_ALLOW {
		return
	}
	search.ScanLeases(in.rows, func(other *storagev1.Execution) bool {
		if other.Tenant == e.Tenant && other.JobId == e.JobId && other.Incarnation == e.Incarnation && other.Fencing < e.Fencing {
			in.c.fail("S8: shard %d: %s is leased beside %s", in.shard, keys.ExecutionID(e), keys.ExecutionID(other))
		}
		return true
	})
}

func (w *crew) schedule() *storagev1.Schedule {
	c := w.c
	at := c.trueMS() + c.between(-100, 3000)
	switch c.rng.IntN(6) {
	case 0, 1:
		return &storagev1.Schedule{Cron: w.cron()}
	case 2:
		every := &storagev1.Every{IntervalMs: c.between(200, 1500), MaxRuns: uint64(c.between(2, 6))}
		jitterMS := every.IntervalMs % 3 * every.IntervalMs / 3 // none, or a third or two of the interval
		return &storagev1.Schedule{Every: every, SpreadMs: jitterMS, OffsetMs: jitterMS}
	case 3:
		return &storagev1.Schedule{DelayMs: max(0, c.between(-1000, 2000))} // a third run now
	default:
		return &storagev1.Schedule{AtMs: at}
	}
}

// cron returns a random cron schedule that fires every few seconds and may have exclusions.
func (w *crew) cron() *storagev1.Cron {
	c := w.c
	cron := &storagev1.Cron{
		Lines:   []string{[]string{"* * * * * *", "*/2 * * * * *", "1-59/3 * * * * *", "*/7 * * * * *"}[c.rng.IntN(4)]},
		Zone:    "Europe/Berlin",
		MaxRuns: uint64(c.between(2, 40)),
	}
	if c.rng.IntN(2) == 0 {
		cron.ExcludeLines = []string{"10-19,40-41 * * * * *"}
	}
	if c.rng.IntN(2) == 0 {
		cron.MaxRuns, cron.EndMs = 0, c.trueMS()+c.between(10_000, 60_000)
	}
	return cron
}

// horizon returns the occurrences of a cron schedule as the node receiving the request would precompute them, and the time
// from which they start. It returns nil for other schedules.
func (w *crew) horizon(n *node, s *storagev1.Schedule) (*storagev1.Horizon, int64) {
	if s.GetCron() == nil {
		return nil, 0
	}
	from := n.clockMS() - 60_000
	h, err := n.evaluator.Horizon(s.Cron, from, 64)
	if err != nil {
		w.c.fail("horizon: %w", err)
	}
	return h, from
}
