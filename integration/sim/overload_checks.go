package sim

import (
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// recordedWithinMS is how soon an undisturbed leader records a backlog, and how old a job must be to belong to it.
const recordedWithinMS = 2000

// backlogRecord is an entry in which a leader recorded that it postpones spills.
type backlogRecord struct {
	entry   int
	stampMS int64
}

// noteBacklog records a postponed spill, and counts the commands that meet a backlog.
func (in *entry) noteBacklog(cmd *storagev1.Command) {
	const backlog = 20
	switch {
	case cmd.GetAdvance().GetDefers():
		in.c.count(spillPostponed)
		in.s.backlogs = append(in.s.backlogs, backlogRecord{in.number, in.stampMS})
	case cmd.LeaderStart != nil && rows.IsDeferring(rows.ReadMeta(in.rows), in.stampMS):
		in.c.count(backlogTakenOver)
	case cmd.SealSplit != nil && rows.IsDeferring(rows.ReadMeta(in.rows), in.stampMS):
		in.c.count(backlogSplit)
	case in.level < bound.BaseLevel && cmd.GetRaiseLevel().GetLevel() == bound.BaseLevel && rows.ReadMeta(in.rows).Ready >= backlog:
		in.c.count(backlogUpgraded)
	}
}

// countTimerPicks counts the leases of a claim that had no ready row.
func (in *entry) countTimerPicks(claim *storagev1.Claim, r result.Result) {
	if claim == nil || r.Fired == 0 {
		return
	}
	for _, e := range r.Leases {
		if in.s.executions[identityOfExecution(e)] != nil {
			continue
		}
		if in.c.count(timerPicked); e.Template.Queue == limitedQueue && in.s.limits.set[ofQueue].limits != nil {
			in.c.count(timerPickedUnderLimit)
		}
	}
}

func identityOfExecution(e *storagev1.Execution) keys.Identity {
	id, _ := keys.ParseExecutionID(keys.ExecutionID(e)) // it has just been formatted
	return id
}

// checkMissed checks D1 at the first event of an unchanged one-shot job of a surge: waiting for a worker never makes it missed.
func (in *entry) checkMissed(j *jobModel, ev *storagev1.Event) {
	if !strings.HasPrefix(ev.JobId, surgePrefix) || ev.JobVersion != 1 || in.s.series[ev.JobId] != nil || in.s.quarantined {
		return
	}
	missedMS := ev.NominalMs + bound.MissedAfterMS
	wasInBacklog := slices.ContainsFunc(in.s.backlogs, func(b backlogRecord) bool {
		return b.entry > j.created && b.stampMS > ev.NominalMs+recordedWithinMS && b.stampMS < missedMS-2*clockLimit/millisecond
	})
	isSkipped, isLate := ev.Type == storagev1.EventType_EVENT_TYPE_SKIPPED, in.stampMS > missedMS
	if isSkipped && (!isLate || wasInBacklog || in.c.cfg.Quiet) {
		in.c.fail("D1: shard %d: %s was missed, %d ms after it fell due", in.shard, ev.JobId, in.stampMS-ev.NominalMs)
	} else if isLate && wasInBacklog {
		in.c.count(keptFromMissing)
	}
}

// overdueTimers returns the timers before beforeMS that should have fired. The others wait for a worker, which requires that they
// have no other effect and that the shard has stopped its clock for missed jobs. waiting has the ids of the jobs
// whose due timers may wait, and says whether those are before beforeMS.
func (n *node) overdueTimers(shard uint32, beforeMS int64) (late []string, waiting map[string]bool) {
	r := n.rows(shard)
	// A cron job that has waited beyond its horizon gets an overdue timer, possibly just after the backlog has ended.
	isRecent := func(b backlogRecord) bool { return b.stampMS >= beforeMS }
	mayWait := rows.IsDeferring(rows.ReadMeta(r), n.clockMS()) || slices.ContainsFunc(n.c.model.shards[shard].backlogs, isRecent)
	waiting = map[string]bool{}
	r.Scan([]byte{keys.KindTimer}, []byte{keys.KindTimer + 1}, func(key, value []byte) bool {
		t, err := rows.DecodeTimer(key, value)
		if err == nil && t.AtMS > max(beforeMS, n.clockMS()) {
			return false
		}
		// A job that catches up one occurrence at a time has a recent timer for an old occurrence.
		if work, err := rows.ReadTimerWork(r, key, value); err == nil && mayWait && work.CanWait {
			waiting[jobOfTimer(key)] = t.AtMS < beforeMS || waiting[jobOfTimer(key)]
		} else if t.AtMS < beforeMS {
			late = append(late, string(key))
		}
		return true
	})
	return late, waiting
}

// jobOfTimer returns the job id in the key of a job's timer, where it follows the time, the kind and the tenant.
func jobOfTimer(key []byte) string { return strings.Split(string(key[1+8+1:]), "\x00")[1] }

// watchTimers checks D2 in a run without faults: a backlog does not delay the timers that may not wait for a worker. Jobs can be
// created overdue, so a timer counts only if the previous check has found it too.
func (c *cluster) watchTimers(previous []string) {
	var found []string
	for _, shard := range c.shardIDs() {
		if n := c.leader(shard); n != nil {
			late, _ := n.overdueTimers(shard, n.clockMS())
			found = append(found, late...)
		}
	}
	for _, key := range found {
		if slices.Contains(previous, key) {
			c.fail("D2: timer %q has not fired within %d ms", key, recordedWithinMS)
		}
	}
	c.after(recordedWithinMS*millisecond, func() { c.watchTimers(found) })
}

// checkBacklogCounts checks D3 between rounds: a backlog that the dispatcher reports as exact is the shard's ready rows plus its due set.
func (d *dispatcher) checkBacklogCounts() {
	n := d.n
	if d.inFlight > 0 || n.failed || n.c.cfg.Damage {
		return
	}
	_, backlogs := d.real.Backlogs()
	due := d.real.Deferred()
	for _, shard := range n.c.shardIDs() {
		l, b := n.leaderships[shard], backlogs[shard]
		if at, _ := n.core.Inspect(shard); l == nil || l.quarantined || at.Applying || !b.Exact || d.isRebuilt {
			continue
		}
		if ready := int64(rows.ReadMeta(n.rows(shard)).GetReady()); b.Ready != ready+due[shard] {
			n.c.fail("D3: shard %d: %s counts a backlog of %d, but %d are ready and %d due", shard, n, b.Ready, ready, due[shard])
		}
	}
}
