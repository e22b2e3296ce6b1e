package fsm

import (
	"bytes"
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	modelLeaseMS   = 30_000
	modelBackoffMS = 5000
	// modelGraceMS is how long after a change of leader no attempt times out.
	modelGraceMS = 10_000
)

type modelLease struct {
	execution               *modelExecution
	fencing                 uint64
	start, length, deadline int64
	// limit is when the attempt times out, or 0. A change of leader postpones that, unless a heartbeat has arrived in an earlier
	// grace period, whose end is then finalLimit.
	limit, finalLimit int64
	// prefetched means that losing the lease does not count.
	prefetched bool
	// enforced means that the worker enforces the limit, which then does not end the lease.
	enforced bool
	// graceStart is set while the lease is past its deadline: the change of leader that keeps it alive, plus the outages since.
	graceStart int64
	// level is the shard's level when the lease was granted.
	level uint32

	// report is the completion that ended the lease, and code its result. timedOut means that the server ended it at its limit.
	report   *storagev1.Completion
	code     result.Code
	timedOut bool

	// attempt is the attempt's number, and lines counts its stored log lines.
	attempt uint32
	lines   uint64
	// maxAttempts is the limit that applied when the attempt started.
	maxAttempts uint32
}

func (m *modelTest) timeoutOf(l *modelLease) int64 {
	since := cmp.Or(l.graceStart, m.leaderSince)
	if l.enforced {
		return max(l.limit, l.deadline, since+l.length)
	}
	if since > l.start {
		return cmp.Or(l.finalLimit, max(l.limit, since+modelGraceMS))
	}
	return l.limit
}

// suspendGracePeriods adds the time since the last entry to the grace periods, when a new leader starts.
func (m *modelTest) suspendGracePeriods() {
	outage := m.now - rows.ReadMeta(m.s).ClockMs
	for _, l := range m.leases {
		if l.graceStart != 0 {
			l.graceStart += outage
		}
	}
}

// beginGracePeriod is called for a lease that an advance finds past its deadline, and does not end.
func (m *modelTest) beginGracePeriod(l *modelLease) {
	if l.level < bound.GraceLevel && !m.hasLeaseTimerDue(l) {
		return // an earlier level has moved the timer to the end of the period
	}
	l.graceStart = cmp.Or(l.graceStart, m.leaderSince)
}

// hasLeaseTimerDue reports whether the stored timer that covers a lease is due.
func (m *modelTest) hasLeaseTimerDue(l *modelLease) (isDue bool) {
	m.s.Scan([]byte{keys.KindTimer}, keys.LeaseTimer(m.now+1, 0), func(key, value []byte) bool {
		first, _ := rows.DecodeU64(key[len(key)-8:])
		last, _ := rows.DecodeU64(value)
		isDue = bytes.Equal(key[9:], keys.LeaseTimer(0, first)[9:]) && first <= l.fencing && l.fencing <= last
		return !isDue
	})
	return isDue
}

// granted checks leases, each of which must be for one of the candidates, and adds them to the model.
func (m *modelTest) granted(leases []*storagev1.Execution, candidates []*modelExecution) {
	for _, got := range leases {
		e := m.execution(keys.IdentityOf(got))
		if !slices.Contains(candidates, e) || e.state != "ready" {
			m.t.Fatalf("leased %s, which the model has as %+v", keys.ExecutionID(got), e)
		}
		if m.fencing++; m.hasWorkflows {
			m.fencing = max(m.fencing, got.Fencing) // the large payloads of steps take numbers too
		}
		if e.run != nil {
			e.run.hasStarted, e.run.needsCleanup = true, true
		}
		l := &modelLease{execution: e, fencing: m.fencing, start: m.now, length: modelLeaseMS, deadline: m.now + modelLeaseMS, level: m.level}
		if timeout := cmp.Or(e.timeout, m.queueTimeout); timeout > 0 {
			timeout += spec.PrefetchWaitMS(got)
			l.limit, l.deadline = m.now+timeout, min(l.deadline, m.now+timeout)
		}
		l.prefetched = got.Prefetched
		m.leases = append(m.leases, l)
		e.attempt, e.awaited = e.attempt+1, nil
		l.attempt, l.maxAttempts = e.attempt, e.maxAttempts
		if e.followsQueue {
			l.maxAttempts = max(cmp.Or(m.queueAttempts, e.ownAttempts()), e.attempt-e.base)
		}
		if e.atMostOnce {
			l.maxAttempts = 1
		}
		expectEqual(m, "maximum attempts", spec.RetryOf(got).MaxAttempts, l.maxAttempts)
		e.state, e.lease, e.hasStarted, e.firstStart = "leased", l, true, cmp.Or(e.firstStart, m.now)
		expectEqual(m, "lease", m.viewOfRow(got), e.view())
	}
}

func (m *modelTest) claim() {
	ready := m.executionsIn("ready")
	picks := ready[m.intN(len(ready)):]
	if len(picks) > 0 && len(ready)%3 == 0 {
		m.prefetch(picks[0])
		return
	}
	m.claimAtMost(bound.MaxBatch, picks[:min(len(picks), 1+m.intN(4))])
}

// prefetch claims e for a worker without a free slot. That may be refused, and must be if a lost lease would end e.
func (m *modelTest) prefetch(e *modelExecution) {
	r := m.must(&storagev1.Command{Claim: &storagev1.Claim{ClaimId: "c", Worker: "w", Picks: [][]byte{m.hint(e)}, Prefetch: true}})
	if r.UnprefetchableQueue != "" || e.isHeld() || m.expireIfLate(e) {
		expectEqual(m, "leases", len(r.Leases), 0)
		return
	}
	expectEqual(m, "leases", len(r.Leases), 1)
	m.granted(r.Leases, []*modelExecution{e})
	expectEqual(m, "prefetched", e.lease.prefetched, m.level >= bound.PrefetchLevel)
	if e.lease.prefetched && (e.attempt-e.base >= e.lease.maxAttempts || e.lost > 0) {
		m.t.Fatalf("prefetched %+v", e)
	}
}

// claimAtMost claims executions, and expects leases for up to n of those that are ready and not held.
func (m *modelTest) claimAtMost(n int, picks []*modelExecution) {
	c := &storagev1.Claim{ClaimId: "c", Worker: "w"}
	var candidates []*modelExecution
	for _, e := range picks {
		if c.Picks = append(c.Picks, m.hint(e)); len(candidates) < n && e.state == "ready" && !e.isHeld() && !m.expireIfLate(e) {
			candidates = append(candidates, e)
		}
	}
	leases := m.must(&storagev1.Command{Claim: c}).Leases
	expectEqual(m, "leases", len(leases), len(candidates))
	m.granted(leases, candidates)
}

func (m *modelTest) heartbeat(e *modelExecution) {
	l, extend := e.lease, choose[int64](m, 0, 10_000, 120_000)
	if extend < l.length && m.leaderSince > l.start {
		extend = 0 // whether this would shorten the time that a new leader has added depends on the lease's timer
	}
	before, isOverdue := *l, e.cancel && e.run != nil && e.run.limit.renewUntil != 0 && m.now >= e.run.limit.renewUntil
	e.cancel = e.cancel || e.mustStop() || m.isOverdue(e)
	l.length = cmp.Or(extend, l.length)
	l.deadline = max(l.deadline, m.now+l.length)
	enforces := m.intN(4) == 0
	l.enforced = l.enforced || enforces && m.level >= bound.WorkerTimeoutLevel
	if l.limit != 0 && !l.enforced {
		if end := m.timeoutOf(l); m.now >= l.limit && end > l.limit {
			l.finalLimit = end
		}
		l.deadline = cmp.Or(l.finalLimit, min(l.deadline, l.limit))
	}
	if isOverdue {
		l.deadline, l.finalLimit = before.deadline, before.finalLimit
	}
	if l.deadline > m.now {
		l.graceStart = 0
	}
	item := m.must(&storagev1.Command{Heartbeats: &storagev1.Heartbeats{Items: []*storagev1.Heartbeat{{
		ExecutionId: e.id.String(), Fencing: l.fencing, ExtendMs: extend, Logs: m.nextLines(l), WorkerEnforcesTimeout: enforces,
	}}}}).Items[0]
	expectEqual(m, "deadline", item.DeadlineMS, l.deadline)
	expectEqual(m, "request to stop", item.CancelRequested, e.cancel)
}

// expireLease ends an attempt that has timed out or lost its lease, whichever comes first.
func (m *modelTest) expireLease(e *modelExecution) {
	l := e.lease
	end := max(l.deadline, cmp.Or(l.graceStart, m.leaderSince)+l.length)
	switch timesOut := l.limit != 0 && l.limit <= end; {
	case l.prefetched && (timesOut && m.now >= m.timeoutOf(l) || !timesOut && m.now >= end):
		m.reached["prefetched lease lost"]++
		e.base, e.firstStart = e.base+1, 0
		m.retry(e, 0)
	case timesOut && m.now >= m.timeoutOf(l):
		m.timeouts++
		l.timedOut, e.lost = true, 0
		m.retry(e, e.backoff())
	case !timesOut && m.now >= end:
		e.lost++
		m.retry(e, 0)
	case m.now >= l.deadline && m.level >= bound.GraceLevel:
		m.beginGracePeriod(l)
	}
}

func (e *modelExecution) backoff() int64 { return modelBackoffMS << (e.attempt - e.base - 1) }

// retry applies the retry policy after an unsuccessful attempt.
func (m *modelTest) retry(e *modelExecution, delay int64) {
	switch {
	case e.cancel:
		e.state = "cancelled"
	case e.cleanup != nil && e.atMostOnce:
		e.state = "cancelled"
	case e.cleanup != nil:
		m.retryCleanup(e, delay)
	case e.atMostOnce:
		e.die(storagev1.DeadReason_DEAD_REASON_FAILED)
	case e.maxLost > 0 && e.lost >= e.maxLost:
		e.die(storagev1.DeadReason_DEAD_REASON_POISONED)
	case e.attempt-e.base >= e.lease.maxAttempts, e.maxElapsed > 0 && e.firstStart != 0 && m.now+delay > e.firstStart+e.maxElapsed:
		e.die(storagev1.DeadReason_DEAD_REASON_FAILED)
	case delay == 0:
		e.state = "ready"
	default:
		e.state, e.readyAt = "retrying", m.now+delay
	}
}

func (m *modelTest) drawReport(l *modelLease) *storagev1.Completion {
	c := &storagev1.Completion{
		ExecutionId: l.execution.id.String(), Fencing: l.fencing,
		Outcome:   outcomes[choose(m, "succeeded", "failed", "failed", "failed", "final", "snoozed", "released")],
		Unstarted: l.fencing%4 < 2,
	}
	switch c.Outcome {
	case storagev1.Outcome_OUTCOME_SNOOZED:
		c.RetryAfterMs, c.HasRetryAfter = 20_000, true
	case storagev1.Outcome_OUTCOME_FAILED:
		c.Error = choose(m, "error", executions.ErrorTimedOut)
		if c.Error == "error" && l.fencing%2 == 0 {
			c.WaitForUpgradeMs = 20_000
		}
	}
	return c
}

// upgradeDelay returns a positive delay if a report makes e wait for a newer worker.
func (m *modelTest) upgradeDelay(e *modelExecution, c *storagev1.Completion) int64 {
	if c.WaitForUpgradeMs == 0 || m.level < bound.UpgradeWaitLevel || e.atMostOnce && !c.Unstarted {
		if c.Outcome != storagev1.Outcome_OUTCOME_RELEASED {
			e.outdatedSince = 0
		}
		return 0
	}
	e.outdatedSince = cmp.Or(e.outdatedSince, m.now)
	end := e.outdatedSince + c.WaitForUpgradeMs
	if e.startDeadline > 0 && e.attempt == 1 {
		end = min(end, e.id.NominalMS+e.startDeadline)
	}
	return min(max((m.now-e.outdatedSince)/4, 1000), end-m.now)
}

func reportCommand(c *storagev1.Completion) *storagev1.Command {
	return &storagev1.Command{Completions: &storagev1.Completions{Items: []*storagev1.Completion{c}}}
}

func (m *modelTest) complete(e *modelExecution) { m.report(e, m.drawReport(e.lease)) }

func (m *modelTest) report(e *modelExecution, c *storagev1.Completion) {
	if (e.run != nil || e.job.parent != nil) && c.Outcome == storagev1.Outcome_OUTCOME_SUCCEEDED {
		c.Result = []byte(m.drawResult())
	}
	l := e.lease
	l.report, l.code, e.lost = c, okIf(!e.cancel || c.Outcome != storagev1.Outcome_OUTCOME_SUCCEEDED), 0
	m.noteFailedStep(e, c)
	m.noteEndOfHandler(e, c)
	switch delay := m.upgradeDelay(e, c); {
	case e.cancel:
		e.state = "cancelled"
	case c.Outcome == storagev1.Outcome_OUTCOME_SUCCEEDED:
		e.state, e.result = "succeeded", string(c.Result)
	case e.atMostOnce && (c.Outcome == storagev1.Outcome_OUTCOME_SNOOZED || c.Outcome == storagev1.Outcome_OUTCOME_RELEASED && !c.Unstarted):
		m.retry(e, 0)
	case e.hasSafeDefaults && e.cleanup == nil && l.maxAttempts == 1 && c.Outcome == storagev1.Outcome_OUTCOME_RELEASED && !c.Unstarted:
		m.retry(e, 0)
	case c.Outcome == storagev1.Outcome_OUTCOME_FAILED_FINAL:
		e.die(storagev1.DeadReason_DEAD_REASON_FAILED)
	case c.Outcome == storagev1.Outcome_OUTCOME_RELEASED, delay > 0:
		if e.state, e.attempt = "ready", e.attempt-1; e.attempt == e.base && e.firstStart == l.start {
			e.firstStart = 0
		}
		if delay > 0 {
			e.state, e.readyAt = "retrying", m.now+delay
		}
		m.rejoinAfterAttempt(e)
	case len(c.Awaits) > 0:
		m.suspend(e, c)
	case c.Outcome == storagev1.Outcome_OUTCOME_SNOOZED:
		e.state, e.readyAt, e.base = "retrying", m.now+c.RetryAfterMs, e.base+1
		m.rejoinAfterAttempt(e)
	default:
		if l.limit != 0 && (c.Error == executions.ErrorTimedOut || m.now >= m.timeoutOf(l)) {
			m.timeouts++
		}
		m.retry(e, e.backoff())
	}
	m.limitCleanup(e)
	if e.mustStop() {
		e.stop()
	}
	sent := c.CloneVT() // l.report stays without lines, since a retry may have others
	sent.Logs = m.nextLines(l)
	expectEqual(m, "state after the report", state(m.expect(l.code, reportCommand(sent)).Items[0].State), e.view().state)
}

// isSameReport reports whether c repeats an earlier report. Unstarted is not part of a report's identity.
func isSameReport(c, earlier *storagev1.Completion) bool {
	c = c.CloneVT()
	c.Unstarted = earlier.GetUnstarted()
	return proto.Equal(c, earlier)
}

// lateReport reports with a token that is not valid, which never changes the execution.
func (m *modelTest) lateReport() {
	if len(m.leases) == 0 {
		return
	}
	recent := m.leases[max(0, len(m.leases)-10):]
	l, other := choose(m, recent...), choose(m, recent...)
	e, c, want := l.execution, m.drawReport(l), result.FailedPrecondition
	switch isValid := e.state == "leased" && e.lease == l; {
	case e.state == "purged", isValid && other.execution == e:
		return
	case isValid:
		c.Fencing = other.fencing
	case isSameReport(c, l.report):
		want = l.code
	case l.report != nil:
		want = result.AlreadyExists
	case l.timedOut && c.Error == executions.ErrorTimedOut:
		want = result.OK
	}
	if c.Hint = m.hint(e); c.Fencing == l.fencing {
		c.Logs = m.nextLines(l)
	}
	m.expect(want, reportCommand(c))
}
