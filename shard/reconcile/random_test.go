package reconcile

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

var randomSeeds = flag.Uint64("random-seeds", 10, "how many histories TestRandomHistoriesHaveNoGaps plays")

// The histories cross the beginning of daylight saving time. Work is stuck in them only if no worker runs.
func TestRandomHistoriesHaveNoGaps(t *testing.T) {
	for seed := range *randomSeeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			h := randomHistory{newShard(t), rand.New(rand.NewPCG(seed, 0))}
			h.now += 8 * hour
			var checked uint64
			for step := range 150 {
				what := h.act()
				h.settle()
				q := h.query()
				if step%2 == 1 {
					q.FromMS += h.rng.Int64N(h.now - start)
					q.ToMS -= h.rng.Int64N(h.now - q.FromMS)
				}
				report, _ := h.page(q, unlimited, Cursor{})
				if step%25 == 0 {
					h.reconcile(q)
				}
				for _, g := range report.Gaps {
					if g.Kind != gapStuck || h.worker != noWorker {
						t.Fatalf("after step %d (%v) at %v: %s\n%v", step, what, sinceStart(timeOf(h.now)), describe(g), rows.ReadJob(h.rows, "t", g.JobId))
					}
				}
				checked += report.CheckedCount
			}
			if checked < 100 {
				t.Errorf("only %d occurrences were checked", checked)
			}
		})
	}
}

type randomHistory struct {
	*shard
	rng *rand.Rand
}

func pick[T any](rng *rand.Rand, values ...T) T { return values[rng.IntN(len(values))] }

// act does something random and returns a description of it.
func (h randomHistory) act() any {
	switch h.rng.IntN(40) {
	case 0, 1, 2, 3, 4, 5, 6, 7, 8, 9:
		h.pass(pick(h.rng, h.rng.Int64N(10*minute), 5*minute-h.now%minute))
		return "time passed"
	case 10, 11:
		h.outage(h.rng.Int64N(2 * hour))
		return "an outage"
	case 12, 13, 14:
		h.worker = pick(h.rng, succeeds, succeeds, fails, noWorker)
		return h.worker
	case 15, 16:
		h.housekeep()
		return "housekeeping"
	case 17:
		h.restore(1 + h.rng.Int64N(hour))
		h.release(pick(h.rng, releaseModes...))
		return "a restore"
	}
	cmd := h.command(fmt.Sprint("job-", h.rng.IntN(5)))
	h.do(cmd) // many are refused
	return cmd
}

func (h randomHistory) command(id string) *storagev1.Command {
	c := h.job(id)
	switch h.rng.IntN(14) {
	case 0, 1, 2, 3:
		return creation(c)
	case 4:
		return deletion(id)
	case 5, 6, 7:
		return h.pauses(id)[pick(h.rng, pauseScopes...)](h.rng.IntN(3) == 0)
	case 8:
		return h.change(id, &storagev1.UpdateJob{Schedule: c.Schedule}, "schedule")
	case 9:
		if j := rows.ReadJob(h.rows, "t", id); j != nil {
			c.Schedule = j.Schedule.CloneVT()
			h.bound(c.Schedule)
		}
		return h.change(id, &storagev1.UpdateJob{Schedule: c.Schedule}, "schedule")
	case 10:
		return h.change(id, &storagev1.UpdateJob{Template: c.Template, Overlap: c.Overlap, CatchUp: c.CatchUp},
			pick(h.rng, "queue", "retention", "priority", "overlap", "catch_up"))
	case 11:
		return &storagev1.Command{TriggerJob: &storagev1.TriggerJob{Tenant: "t", JobId: id, Discriminator: fmt.Sprint(h.index)}}
	case 12:
		return h.putQueue(&storagev1.QueueSettings{Name: c.Template.Queue, RetentionMs: c.Template.RetentionMs, DeadRetentionMs: hour})
	}
	var ids []string
	isDead := &storagev1.Selection{States: []storagev1.ExecutionState{storagev1.ExecutionState_EXECUTION_STATE_DEAD}}
	dead, _ := query.ListExecutions(h.rows, isDead, nil, 3, 1000)
	for _, e := range dead {
		ids = append(ids, keys.ExecutionID(e))
	}
	return pick(h.rng, purging(ids...), requeuing(c.Template.Queue, ids...))
}

func (h randomHistory) job(id string) *storagev1.CreateJob {
	excluding := cronIn("Europe/Berlin", "*/2 * * * *")
	excluding.Cron.ExcludeLines, excluding.Cron.Gap = []string{"10-29 * * * *"}, 1
	when := pick(h.rng, at(h.now+h.rng.Int64N(hour)), everyMS(3*minute), everyMS(7*minute),
		cronIn("", "*/3 * * * *"), cronIn("Europe/Berlin", "*/5 0-2,4 * * *"), excluding)
	h.bound(when)
	return h.definition(id, when, func(c *storagev1.CreateJob) {
		c.CatchUp, c.CatchUpWindowMs, c.Paused = pick(h.rng, catchUpPolicies...), pick(h.rng, 0, 20*minute), h.rng.IntN(10) == 0
		c.Template.Queue, c.Template.Priority = pick(h.rng, "q", "q", "other"), h.rng.Uint32N(3)
		c.Template.RetentionMs, c.Template.Retry.MaxAttempts = pick(h.rng, 0, 0, hour), 1+h.rng.Uint32N(2)
		if when.AtMs == 0 {
			c.Overlap = storagev1.Overlap(h.rng.IntN(6))
			c.CatchUpPerMinute, c.PauseAfterFailures = pick[uint32](h.rng, 0, 1), pick[uint32](h.rng, 0, 0, 4)
		}
	})
}

// bound gives a recurring schedule a random end, number of runs and jitter.
func (h randomHistory) bound(s *storagev1.Schedule) {
	endMS, runs := pick(h.rng, 0, 0, h.now+h.rng.Int64N(2*hour)), pick(h.rng, 0, 0, h.rng.Uint64N(30))
	switch {
	case s.Every != nil:
		s.Every.EndMs, s.Every.MaxRuns = endMS, runs
	case s.Cron != nil:
		s.Cron.EndMs, s.Cron.MaxRuns = endMS, runs
	default:
		return
	}
	s.SpreadMs, s.OffsetMs = 20*minute, pick(h.rng, 0, 0, h.rng.Int64N(20*minute))
}
