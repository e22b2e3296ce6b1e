package dispatch

import (
	"cmp"
	"iter"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A job to run now can be leased in the entry that creates it, because a round goes at the end of its entry. For the duration of the plan,
// the job is in the due set like any other, so fair order, pauses and limits apply as usual. If no claim picks it, the entry's effects
// report its real timer. A wrong expectation, such as that of a duplicate create, costs only a pick.

// expected is the timer of a job that is not created yet.
type expected struct {
	shard *shard
	timer timers.Ref
}

// expect adds the due jobs that the shard's next entry creates, if a poll is waiting for their queue and the entry has room to lease them.
func (pl *plan) expect(sh *shard, next []*storagev1.Command) {
	d := pl.d
	if len(next) == 0 || d.stopped || !pl.canOpen(sh) {
		return
	}
	var jobs []*storagev1.CreateJob
	for job := range dueJobs(next, pl.nowMS) {
		if d.polls.IsWaiting(job.Template.GetQueue()) {
			jobs = append(jobs, job)
		}
	}
	r := len(jobs)
	for _, cmd := range next {
		r += fsm.CommandRows(cmd)
	}
	if len(jobs) == 0 || r > bound.MaxBatch {
		return
	}
	// Earlier jobs must not be overtaken while they wait for their tick.
	d.timers.ticker.Hurry(pl.nowMS)
	if d.timers.noticeDue(pl.nowMS, pl.Now); !sh.timers.HasAdmittedAll(pl.nowMS) {
		return
	}
	for _, job := range jobs {
		atMS := cmp.Or(job.Schedule.GetAtMs(), pl.nowMS)
		if t, ok := sh.timers.Expect(keys.Job(job.Tenant, job.JobId), atMS, rows.NewJobWork(job, atMS), pl.Now); ok {
			pl.expected = append(pl.expected, expected{sh, t})
		}
	}
	sh.index.Admit()
	d.piggybacked.expectedAt = pl.Now
}

// forgetExpected undoes expect.
func (pl *plan) forgetExpected() {
	for _, e := range pl.expected {
		e.shard.timers.Remove(e.timer)
	}
	for _, e := range pl.expected {
		e.shard.index.SyncDue()
	}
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
