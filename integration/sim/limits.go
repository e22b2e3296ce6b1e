package sim

import (
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// limitedQueue and limitedTenant are the queue and tenant whose limits the simulated operators set and remove in all shards.
const limitedQueue = "q2"

var limitedTenant = tenants[2]

const (
	ofQueue = iota
	ofTenant
)

// usedWithin is how soon the concurrency limit must be reached once faults have stopped and all pauses are lifted.
const usedWithin = 20 * second

// filling is the final check that a concurrency limit can be used in full: more executions are due than may run, and workers
// finish none of them until the limit is reached.
type filling struct {
	// since is the virtual time at which all the jobs of the check had been accepted, or 0 until then. sinceMS is the same
	// instant by the true clock.
	since, sinceMS int64
	// asked is set once the jobs have been requested, and all once the limit has been reached.
	asked, all bool
}

const fillingPrefix = "fill-"

// limit sets random limits on limitedQueue or limitedTenant.
func (w *crew) limit(next func(result.Result)) {
	c := w.c
	l := &storagev1.Limits{}
	if c.rng.IntN(4) == 0 {
		if c.rng.IntN(3) > 0 {
			l.Rate = w.rate()
		}
		w.putLimits(ofTenant, l, false, next)
		return
	}
	if c.rng.IntN(4) > 0 {
		l.Concurrency = 1 + uint32(c.rng.IntN(8))
	}
	if c.rng.IntN(3) == 0 {
		l.Rate = w.rate()
	}
	if c.rng.IntN(3) == 0 {
		l.KeyConcurrency = 1 + uint32(c.rng.IntN(3))
	}
	if c.rng.IntN(4) == 0 {
		l.KeyRate = w.rate()
	}
	w.putLimits(ofQueue, l, c.rng.IntN(8) == 0, next)
}

func (w *crew) rate() *storagev1.Rate {
	c := w.c
	return &storagev1.Rate{Starts: 1 + uint32(c.rng.IntN(1+c.rng.IntN(200))), PerMs: []int64{500, 1000, 1000, 5000}[c.rng.IntN(4)]}
}

// putLimits writes limits to all shards, as a node does for an operator, and calls next when the first shard has them. Their
// generation (Era) comes from that node's clock.
func (w *crew) putLimits(of int, l *storagev1.Limits, paused bool, next func(result.Result)) {
	c := w.c
	c.count(Limited)
	if l.Concurrency == 0 && l.Rate == nil && l.KeyConcurrency == 0 && l.KeyRate == nil {
		l = nil
	} else {
		l.Era = max(w.limits[of].GetEra()+1, uint64(c.nodes[c.rng.IntN(len(c.nodes))].clockMS()))
	}
	w.limits[of] = l
	w.frozen++
	cmd := &storagev1.Command{}
	if of == ofQueue {
		cmd.PutQueue = &storagev1.QueueSettings{
			Name: limitedQueue, Version: w.frozen, Limits: l, Paused: paused, Pause: &storagev1.Pause{Resume: storagev1.CatchUp_CATCH_UP_ALL},
		}
	} else {
		cmd.PutTenant = &storagev1.TenantSettings{Name: limitedTenant, Version: w.frozen, Limits: l}
	}
	for _, shard := range c.shardIDs() {
		w.pausing++
		w.send(shard, cmd, func(r result.Result) {
			w.pausing--
			if next != nil {
				next(r)
				next = nil
			}
		})
	}
}

// limitForGood sets the run's final limits, which are generous enough for all work to finish.
func (w *crew) limitForGood() {
	c := w.c
	l := &storagev1.Limits{Concurrency: 1 + uint32(c.rng.IntN(8))}
	if c.rng.IntN(2) == 0 {
		l.Rate = &storagev1.Rate{Starts: 20 + uint32(c.rng.IntN(200)), PerMs: 1000}
	}
	w.putLimits(ofQueue, l, false, nil)
	w.putLimits(ofTenant, &storagev1.Limits{Rate: &storagev1.Rate{Starts: 20 + uint32(c.rng.IntN(200)), PerMs: 1000}}, false, nil)
}

// burst creates many jobs in limitedQueue, all in one shard and due immediately.
func (w *crew) burst(next func(result.Result)) {
	w.createMany("burst", w.c.randomShard(), 5+w.c.rng.IntN(30), []string{"", "a", "b"}, next)
}

// createMany creates n jobs in limitedQueue that are due immediately.
func (w *crew) createMany(prefix string, shard uint32, n int, keys []string, next func(result.Result)) {
	c := w.c
	var items []*storagev1.CreateJob
	for len(items) < n {
		_, hash := w.key()
		j := job{shard: shard, tenant: tenants[c.rng.IntN(len(tenants))], id: fmt.Sprintf("%s-%d", prefix, w.asked)}
		if c.shardOf(j.tenant, j.id) != shard {
			continue
		}
		items = append(items, &storagev1.CreateJob{
			Tenant: j.tenant, JobId: j.id, Hash: hash, KeyHash: uint64(w.asked),
			Schedule: &storagev1.Schedule{AtMs: c.trueMS()}, CatchUp: storagev1.CatchUp_CATCH_UP_ALL,
			Template: &storagev1.Template{
				Queue: limitedQueue, Priority: uint32(c.rng.IntN(10)), FairnessKey: keys[c.rng.IntN(len(keys))], LeaseMs: leaseMS,
				Retry: &storagev1.RetryPolicy{MaxAttempts: 10, FirstDelayMs: 100, FactorThousandths: 1000, MaxDelayMs: 100},
			},
		})
	}
	w.createInShard(shard, items, next)
}

// createInShard creates jobs of one shard with one command, and requires that all are accepted.
func (w *crew) createInShard(shard uint32, items []*storagev1.CreateJob, next func(result.Result)) {
	c := w.c
	w.send(shard, &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: items}}, func(r result.Result) {
		for i, item := range r.Items {
			if item.Refusal != nil {
				c.fail("create of %s refused: %+v", items[i].JobId, item.Refusal)
				return
			}
			c.model.accepted = append(c.model.accepted, acceptedJob{job{shard, items[i].Tenant, items[i].JobId}, item.Incarnation})
		}
		next(r)
	})
}

// fill makes more executions due than the permanent limit allows to run, in one shard or in all.
func (w *crew) fill() {
	c, f := w.c, &w.filling
	if f.asked {
		return
	}
	f.asked = true
	shards := c.shardIDs()
	if c.rng.IntN(2) == 0 {
		shards = shards[c.rng.IntN(len(shards)):][:1]
	}
	left := len(shards)
	for _, shard := range shards {
		w.createMany(strings.TrimSuffix(fillingPrefix, "-"), shard, int(w.limits[ofQueue].Concurrency)+1, []string{""}, func(result.Result) {
			if left--; left == 0 {
				f.since, f.sinceMS = c.now, c.trueMS()
			}
		})
	}
}

// stays reports whether a worker should keep running an execution because the concurrency limit has not been reached yet.
// Executions that began before fill count only once a later one is running too.
func (w *crew) stays(e *storagev1.Execution) bool {
	f, fills := &w.filling, strings.HasPrefix(e.JobId, fillingPrefix)
	if fills || e.Template.Queue == limitedQueue && f.since != 0 && e.LeasedMs > f.sinceMS {
		f.all = f.all || w.c.model.limits.running >= int(w.limits[ofQueue].Concurrency)
	}
	return fills && !f.all
}

// unused describes the shortfall if the concurrency limit has not been reached yet, and returns "" otherwise. The run fails if
// the shortfall lasts too long.
func (w *crew) unused() string {
	f := &w.filling
	if f.all {
		return ""
	}
	text := fmt.Sprintf("%d run of a queue of which %d may, and more is due", w.c.model.limits.running, w.limits[ofQueue].GetConcurrency())
	if f.since != 0 && w.c.now-f.since > usedWithin {
		w.c.fail("L3: %s for %d ms", text, (w.c.now-f.since)/millisecond)
	}
	return text
}
