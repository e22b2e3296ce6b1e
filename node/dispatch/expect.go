package dispatch

import (
	"cmp"
	"iter"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A job to run now can be leased in the entry that creates it, because a round goes at the end of its entry. The plan for that entry
// expects the job's timer: it counts the timer as due before it exists, and then treats it like any other. Backlogs, pauses and
// limits therefore apply as usual. When the entry has been applied, its timers are matched with the expected ones, so that none is
// counted twice. A wrong expectation, such as that of a duplicate create, costs only an advance that fires nothing.

// expect counts the timers of the due jobs that the shard's next entry creates, if a poll is waiting for one of them and the entry has
// room to fire them. It counts all or none, because an advance cannot choose which timers it fires.
func (pl *plan) expect(sh *shard, next []*storagev1.Command) {
	if len(next) == 0 || len(sh.expected) > 0 || !pl.canOpen(sh) {
		return
	}
	d, t := pl.d, &sh.timers
	rows, isAwaited := t.total, false
	for _, cmd := range next {
		rows += fsm.CommandRows(cmd)
	}
	for job := range dueJobs(next, pl.nowMS) {
		q := d.queues.byName[job.Template.GetQueue()]
		isAwaited = isAwaited || q != nil && q.waitList.Len() > 0
		rows++
	}
	if !isAwaited || rows > fsm.MaxBatch {
		return
	}
	// Earlier timers fire first, so they cannot wait for their tick.
	d.timers.ticker.hurry(pl.nowMS)
	d.timers.noticeDue(pl.nowMS, pl.now)
	if t.total == 0 {
		t.since = pl.now
	}
	for job := range dueJobs(next, pl.nowMS) {
		q := d.queues.acquire(job.Template.GetQueue())
		q.timerSizes.add(fsm.LeaseBytes(&storagev1.Execution{Tenant: job.Tenant, JobId: job.JobId, Template: job.Template}), pl.nowMS)
		t.count(cmp.Or(job.Schedule.GetAtMs(), pl.nowMS), q, 1)
		d.interest.markChanged(q)
		sh.expected[q.name]++
	}
	d.piggybacked.expectedAt = pl.now
}

// dueJobs yields the one-shot jobs that cmds create and that are due in an entry stamped nowMS or later.
func dueJobs(cmds []*storagev1.Command, nowMS int64) iter.Seq[*storagev1.CreateJob] {
	return func(yield func(*storagev1.CreateJob) bool) {
		for _, cmd := range cmds {
			for _, job := range cmd.GetCreateJobs().GetItems() {
				s := job.Schedule
				isDue := s.GetDelayMs() == 0 && s.GetAtMs() <= nowMS && s.GetEvery() == nil && s.GetCron() == nil
				if isDue && !job.Paused && !yield(job) {
					return
				}
			}
		}
	}
}

// settleExpected returns those of an applied entry's timers that are not counted yet, and stops counting the expected timers that the
// entry did not write. The caller must hold the lock.
func (ti *timerIndex) settleExpected(sh *shard, written []fsm.TimerRef, nowMS int64) (uncounted []fsm.TimerRef) {
	if len(sh.expected) == 0 {
		return written
	}
	for _, ref := range written {
		if ref.Kind == fsm.TimerOneShot && ref.AtMS <= nowMS && sh.expected[ref.Queue] > 0 {
			sh.expected[ref.Queue]--
		} else {
			uncounted = append(uncounted, ref)
		}
	}
	missing := 0
	for _, n := range sh.expected {
		missing += n
	}
	ti.removeDue(&sh.timers, missing, sh.expected)
	if r := sh.round; r != nil && r.advance != nil {
		r.advance.before -= missing
	}
	clear(sh.expected)
	return uncounted
}
