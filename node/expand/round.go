package expand

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// batchTimeBudget limits the time spent evaluating one batch. The remaining jobs go in the shard's next batch, after
	// the other shards have been served.
	batchTimeBudget = 20 * time.Millisecond
	// clockRecheck is how often the clock guard is polled while firing is suspended. maxSleep is the longest that Run
	// sleeps.
	clockRecheck = 100 * time.Millisecond
	maxSleep     = time.Hour
	// warnEvery limits how often a shard's evaluation errors are logged, because the failing jobs are requested again and
	// again.
	warnEvery = time.Minute
)

// at returns the queues' clock in milliseconds, which is never 0. It does not use the disciplined clock, which can stop.
func (x *Expander) at() int64 { return time.Since(x.began).Milliseconds() + 1 }

// round processes each shard once and returns how long Run should sleep.
func (x *Expander) round() (sleep time.Duration, err error) {
	began := time.Now()
	led, inboxes := x.collect()
	x.rounds++
	mayFire := x.host.MayFire()
	next := x.at() + maxSleep.Milliseconds()
	if len(led) > 0 && !mayFire {
		next = x.at() + clockRecheck.Milliseconds()
	}
	for i, sh := range led {
		for _, complete := range inboxes[i].completions {
			complete(x.at())
		}
		sh.queue.add(x.at(), inboxes[i].hints...)
		if !mayFire {
			continue
		}
		for _, step := range []func(*ledShard) (int64, error){x.proposeBatch, x.stepZones} {
			again, err := step(sh)
			if err != nil {
				return 0, err
			}
			if again != 0 {
				next = min(next, again)
			}
		}
	}
	x.publish(led, time.Since(began))
	return time.Duration(next-x.at()) * time.Millisecond, nil
}

// collect returns the shards that this node leads and takes the contents of their inboxes. The order rotates with each
// round.
func (x *Expander) collect() (led []*ledShard, inboxes []inbox) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, sh := range x.shards {
		led = append(led, sh)
	}
	slices.SortFunc(led, func(a, b *ledShard) int { return cmp.Compare(a.id, b.id) })
	if n := len(led); n > 0 {
		first := int(x.rounds % uint64(n))
		led = append(led[first:], led[:first]...)
	}
	x.working = true
	for _, sh := range led {
		inboxes = append(inboxes, sh.inbox)
		sh.inbox = inbox{}
	}
	return led, inboxes
}

// proposeBatch evaluates and proposes a shard's next batch, if there is one. It returns when to call it again, or 0 to
// wait for a notification.
func (x *Expander) proposeBatch(sh *ledShard) (again int64, err error) {
	jobs, again := sh.queue.Take(x.at())
	if len(jobs) == 0 {
		return again, nil
	}
	until := time.Now().Add(batchTimeBudget)
	rows := x.host.Rows(sh.id)
	b := x.cfg.Evaluator.Evaluate(rows, jobs, x.host.Now(), func() bool { return time.Now().After(until) })
	if err := rows.Err(); err != nil {
		return 0, fmt.Errorf("read cron jobs of shard %d: %w", sh.id, err)
	}
	if err := b.Err(); err != nil && x.at() >= sh.warnAt {
		sh.warnAt = x.at() + warnEvery.Milliseconds()
		x.log.Warn("cron jobs cannot be expanded", "shard", sh.id, "error", err)
		x.cfg.Failed(sh.id, err)
	}
	sh.queue.Evaluated(b)
	cmd := b.Command()
	if cmd == nil {
		return x.at(), nil
	}
	x.host.Propose(sh.id, cmd, func(result result.Result, err error) {
		x.queueCompletion(sh, func(at int64) { x.applied(sh, b, &result, err, at) })
	})
	return 0, nil
}

// queueCompletion passes the handling of a proposal's result to Run. It is called on the replica loop's goroutine or on
// Run's.
func (x *Expander) queueCompletion(sh *ledShard, complete func(at int64)) {
	x.mu.Lock()
	defer x.mu.Unlock()
	sh.inbox.completions = append(sh.inbox.completions, complete)
	x.signal()
}

// applied records the result of a batch's proposal.
func (x *Expander) applied(sh *ledShard, b *Batch, result *result.Result, err error, at int64) {
	if err != nil || result.Refusal != nil {
		sh.queue.Lost(at, b)
		return
	}
	if err := sh.queue.Applied(at, b, result.Items); err != nil {
		x.log.Error("state machine rejected a cron expansion as invalid", "shard", sh.id, "error", err)
	}
}

// stepZones advances a shard's time zone data upgrade if a step is due, and returns the time of the next step.
func (x *Expander) stepZones(sh *ledShard) (again int64, err error) {
	rows := x.host.Rows(sh.id)
	var cmd *storagev1.Command
	corrupt := shard.CatchCorrupt(func() { cmd, again = sh.zones.Step(rows, sh.queue, x.at()) })
	if err := rows.Err(); err != nil {
		return 0, fmt.Errorf("read jobs of shard %d: %w", sh.id, err)
	}
	if corrupt != nil {
		x.cfg.Failed(sh.id, corrupt)
		return sh.zones.checkAt(x.at() + zonesRetry), nil
	}
	if cmd == nil {
		return again, nil
	}
	x.host.Propose(sh.id, cmd, func(result result.Result, err error) {
		x.queueCompletion(sh, func(at int64) {
			if sh.zones.Told(at, err == nil && result.Refusal == nil) && sh.zones.from != "" {
				x.log.Info("all cron jobs now use the newer time zone data",
					"shard", sh.id, "version", sh.zones.version, "before", sh.zones.from)
			}
		})
	})
	return 0, nil
}

// publish updates the statistics at the end of a round.
func (x *Expander) publish(led []*ledShard, took time.Duration) {
	x.busy += took
	s := Stats{Counters: x.counts, Busy: x.busy}
	at := x.at()
	for _, sh := range led {
		s.Waiting += sh.queue.Len()
		if since, ok := sh.queue.Oldest(); ok {
			s.Oldest = max(s.Oldest, time.Duration(at-since)*time.Millisecond)
		}
	}
	x.mu.Lock()
	x.stats, x.working = s, false
	x.mu.Unlock()
	if s.Waiting == 0 {
		x.cfg.Settled()
	}
}
