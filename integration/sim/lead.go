package sim

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/tuning"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// leadership runs a shard leader's background work: it expands cron schedules with the core of the real expander, and
// advances bulk operations.
type leadership struct {
	n     *node
	shard uint32
	term  uint64
	// nextAt is when decide is scheduled to run, or 0 if it is not.
	nextAt int64
	queue  *expand.Queue
	zones  *expand.Zones
	counts expand.Counters
	// tasks is set if a bulk operation may be unfinished, and stepping while a step of one is in flight.
	tasks, stepping bool
	// quarantined is set from a restore until the end of the release.
	quarantined bool
}

func newLeadership(n *node, shard uint32, term uint64) *leadership {
	l := &leadership{n: n, shard: shard, term: term, zones: expand.NewZones(&n.evaluator), tasks: true}
	l.queue = expand.NewQueue(tuning.ExpandPace.Milliseconds(), &l.counts)
	l.quarantined = quarantine.Active(n.rows(shard))
	n.after(microsecond, l.maintain)
	l.wake(millisecond)
	return l
}

// wake schedules decide to run within the given number of microseconds.
func (l *leadership) wake(after int64) {
	at := l.n.c.now + after
	if l.nextAt > l.n.c.now && l.nextAt <= at {
		return
	}
	l.nextAt = at
	l.n.after(after, func() {
		if l.nextAt == at {
			l.nextAt = 0
			l.decide()
		}
	})
}

// applied handles the effects of an applied entry.
func (l *leadership) applied(e *result.Effects) {
	d := l.n.dispatcher
	l.tasks = l.tasks || e.TasksStarted || e.QuarantineEnded
	switch {
	case !l.quarantined:
		l.queue.AddRequested(l.at(), e)
		d.real.Applied(l.shard, e)
	case e.QuarantineEnded:
		l.quarantined = false
		d.real.Takeover(l.shard, l.term)
	}
	d.look()
	l.wake(millisecond)
}

// current reports whether this is still the node's leadership of the shard.
func (l *leadership) current() bool { return l.n.leaderships[l.shard] == l }

// decide proposes the background work that is due.
func (l *leadership) decide() {
	switch {
	case !l.current():
	case l.quarantined:
		l.stepRelease()
		l.step()
	default:
		l.expand()
		l.step()
	}
}

// step advances a bulk operation, if there is one.
func (l *leadership) step() {
	c := l.n.c
	if l.stepping || !l.tasks {
		return
	}
	meta := rows.ReadMeta(l.n.rows(l.shard))
	open := slices.DeleteFunc(rows.Tasks(l.n.rows(l.shard)), func(t *storagev1.Task) bool {
		// A backfill that has been given all its occurrences runs them one by one without further steps.
		return t.Finished || !quarantine.MayRunTask(meta, t.Kind) || t.Backfill != nil && t.Backfill.HandedMs >= t.Backfill.ToMs
	})
	if l.tasks = len(open) > 0; !l.tasks {
		return
	}
	l.stepping = true
	next := open[c.rng.IntN(len(open))]
	task := &storagev1.StepTask{Id: next.Id, Limit: uint32(c.between(1, 4))}
	if b := next.Backfill; b.GetSchedule().GetCron() != nil {
		s := series{schedule: b.Schedule}
		task.FromMs, task.ToMs = b.HandedMs, b.ToMs
		for at, ok := s.after(c, b.HandedMs); ok && at <= b.ToMs; at, ok = s.after(c, at) {
			if len(task.InstantsMs) == int(task.Limit) {
				task.ToMs = task.InstantsMs[task.Limit-1]
				break
			}
			task.InstantsMs = append(task.InstantsMs, at)
		}
	}
	l.propose(&storagev1.Command{StepTask: task}, func(result.Result, error) {
		l.stepping = false
		l.wake(10 * millisecond)
	})
}

func (l *leadership) propose(cmd *storagev1.Command, done func(result.Result, error)) {
	l.n.propose(l.shard, cmd, func(r result.Result, err error) {
		done(r, err)
		if l.current() {
			l.wake(microsecond)
		}
	})
	l.n.poke()
}

// propose proposes one of the leader's own commands. Only commands about time zone data and outdated figures may be rejected, unless the
// shard is sealed. If the node restarts in the meantime, the outcome is unknown.
func (n *node) propose(shardID uint32, cmd *storagev1.Command, done func(result.Result, error)) {
	n.submit(shard.Command{Shard: shardID, Command: cmd}, done)
}

// submit is propose for a proposal with options.
func (n *node) submit(p shard.Command, done func(result.Result, error)) {
	life, shard, cmd := n.life, p.Shard, p.Command
	p.Done = func(r result.Result, err error) {
		if n.life != life {
			done(result.Result{}, replica.ErrAmbiguous)
			return
		}
		n.c.checks.acknowledged(n, shard, cmd, r, err)
		if err == nil && r.Refusal != nil && !isSealed(r) && cmd.SetZoneVersion == nil && !isOutdatedFigures(cmd, r) {
			n.c.fail("shard %d: %s had its command %v refused: %s", shard, n.name, cmd, r.Refusal.Message)
		}
		done(r, err)
	}
	n.core.Propose(p)
}
