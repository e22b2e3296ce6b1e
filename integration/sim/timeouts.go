package sim

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// attemptTimeout returns a random attempt timeout, which may be shorter or longer than a lease, or 0 for none.
func (w *crew) attemptTimeout() int64 {
	if w.c.runsOldRelease() || w.c.rng.IntN(3) > 0 {
		return 0
	}
	return w.c.between(200, 2*leaseMS)
}

// enforcesTimeout reports whether an attempt's worker takes over its timeout. Such a worker never hangs.
func enforcesTimeout(e *storagev1.Execution) bool {
	return e.AttemptDeadlineMs != 0 && e.Fencing%3 == 0
}

// putQueue records a queue's settings, unless the shard has newer ones.
func (s *shardModel) putQueue(q *storagev1.QueueSettings) {
	if q.GetVersion() > s.queues[q.GetName()].GetVersion() {
		s.queues[q.Name] = q
	}
}

// attemptDeadline checks T1: a new attempt has its job's timeout, or else its queue's. It returns the deadline, or 0.
func (in *entry) attemptDeadline(e *storagev1.Execution) (want int64) {
	if timeout := cmp.Or(e.Template.AttemptTimeoutMs, in.s.queues[e.Template.Queue].GetAttemptTimeoutMs()); timeout != 0 {
		want = in.stampMS + timeout + spec.PrefetchWaitMS(e)
	}
	if e.AttemptDeadlineMs != want {
		in.c.fail("T1: shard %d: the attempt of %s times out at %d, want %d", in.shard, keys.ExecutionID(e), e.AttemptDeadlineMs, want)
	}
	return want
}

// extendedWithinTimeout checks T1: a heartbeat extends a lease beyond the attempt's deadline at most once, for the grace period
// after an outage, unless the worker enforces the timeout.
func (in *entry) extendedWithinTimeout(l *lease, toMS int64) {
	if l.timeoutAt != 0 && !l.workerEnforces && toMS > max(l.timeoutAt, l.deadline) && (in.stampMS < l.timeoutAt || l.deadline > l.timeoutAt) {
		in.c.fail("T1: shard %d: a lease was extended to %d, but its attempt times out at %d", in.shard, toMS, l.timeoutAt)
	}
}

// timedOut checks T1: an attempt does not time out before its deadline. If a leadership has begun since, by the timestamps of
// the log, its worker has one lease duration to report, unless it has already had a grace period.
func (in *entry) timedOut(id keys.Identity, x *execution) {
	l := in.s.leases[x.token]
	if l == nil || l.timeoutAt == 0 {
		in.c.fail("T1: shard %d: %s timed out without a lease that has a timeout", in.shard, id)
		return
	}
	end := max(l.timeoutAt, l.deadline)
	if l.graceStartMS > l.leasedMS && (l.deadline <= l.timeoutAt || l.workerEnforces) {
		end = max(end, l.graceStartMS+l.length)
	}
	if in.stampMS < end {
		in.c.fail("T1: shard %d: %s timed out %d ms early", in.shard, id, end-in.stampMS)
	}
	in.c.count(TimedOut)
	in.endLease(x)
}
