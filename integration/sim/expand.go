package sim

import (
	"slices"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/expand"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// evaluator returns a cron evaluator for a starting node. All nodes use the same time zone data but report random versions of
// it. Horizons (precomputed occurrences) are short, so that jobs use them up and need new ones.
func (c *cluster) evaluator() expand.Evaluator {
	version := []string{"2026a", "2026b", "2026c"}[c.rng.IntN(3)]
	return expand.Evaluator{
		ZoneVersion: version,
		Horizon: func(cron *storagev1.Cron, from int64, n int) (*storagev1.Horizon, error) {
			h, err := schedule.Horizon(cron, from, min(n, 1+c.rng.IntN(6)))
			if err != nil {
				return nil, err
			}
			h.ZoneVersion = version
			if c.cfg.Faults.InstantLost && len(h.NextMs) > 2 {
				h.NextMs = slices.Delete(h.NextMs, 1, 2)
			}
			return h, nil
		},
		Pass: schedule.Pass,
	}
}

// at returns the monotonic time, in milliseconds, that paces the expander.
func (l *leadership) at() int64 { return l.n.c.now/millisecond + 1 }

// expand proposes the next occurrences of cron jobs, and advances any upgrade to newer time zone data.
func (l *leadership) expand() {
	c, before := l.n.c, l.counts
	jobs, again := l.queue.Take(l.at())
	if len(jobs) > 0 {
		rows := l.n.rows(l.shard)
		b := l.n.evaluator.Evaluate(rows, jobs, l.n.clockMS(), func() bool { return c.rng.IntN(8) == 0 })
		if err := b.Err(); err != nil {
			c.fail("shard %d: %w", l.shard, err)
		}
		l.queue.Evaluated(b)
		if cmd := b.Command(); cmd != nil {
			l.propose(cmd, func(r result.Result, err error) {
				if err != nil || isSealed(r) {
					l.queue.Lost(l.at(), b)
				} else if err := l.queue.Applied(l.at(), b, r.Items); err != nil {
					c.fail("shard %d: %w", l.shard, err)
				}
				c.report.Counts[Expanded] += int(l.counts.Expanded - before.Expanded)
				c.report.Counts[ExpansionStale] += int(l.counts.Refused - before.Refused)
				c.report.Counts[PassedOver] += int(l.counts.Passed - before.Passed)
			})
		} else {
			l.wake(millisecond)
		}
	}
	l.wakeAt(again)
	cmd, again := l.zones.Step(l.n.rows(l.shard), l.queue, l.at())
	if cmd != nil {
		l.propose(cmd, func(r result.Result, err error) {
			if l.zones.Told(l.at(), err == nil && r.Refusal == nil) {
				c.count(ZonesRaised)
			}
		})
	}
	l.wakeAt(again)
}

// wakeAt schedules decide for a time on the clock of leadership.at. It does nothing if at is 0.
func (l *leadership) wakeAt(at int64) {
	if at != 0 {
		l.wake((at - l.at()) * millisecond)
	}
}
