package sim

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// exactQueue is the queue whose exact_key_limits the simulated operators switch on and off. No worker serves it, so its jobs are paused.
const exactQueue = "exact"

// exactDelayMS outlasts any run. After a restore, an overdue job could become a dead letter, which a requeue would leave held permanently.
const exactDelayMS = 30 * 24 * 60 * 60 * 1000

// raceExactKeys switches the setting in each shard at a different time, while several tries of one create follow their redirects.
// Every try that is accepted must get the same id.
func (w *crew) raceExactKeys() {
	c := w.c
	soon := func(do func()) {
		w.waiting++
		c.after(c.between(0, 100*millisecond), func() {
			w.waiting--
			do()
		})
	}
	w.exactChanges++
	q := &storagev1.QueueSettings{Name: exactQueue, Version: w.exactChanges, ExactKeyChanges: w.exactChanges, ExactKeyLimits: w.exactChanges%2 == 1}
	for _, shard := range c.shardIDs() {
		soon(func() { w.send(shard, &storagev1.Command{PutQueue: q}, ignore) })
	}
	_, hash := w.key()
	plain, key, accepted := fmt.Sprint("exact-", w.asked), oneOf(c, "a", "b", "c"), ""
	var try func(redirects int, generation uint64)
	try = func(redirects int, generation uint64) {
		id := []string{plain, idhash.WithTag(plain, key)}[redirects%2]
		w.send(c.shardOf(tenants[0], id), &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{{
			Tenant: tenants[0], JobId: id, Hash: hash, KeyHash: 1, AutoTag: true, TagGeneration: generation,
			Paused: true, Schedule: &storagev1.Schedule{DelayMs: exactDelayMS}, Template: &storagev1.Template{Queue: exactQueue, FairnessKey: key},
		}}}}, func(r result.Result) {
			switch refusal := r.Items[0].Refusal; {
			case refusal == nil && accepted != "" && accepted != id:
				c.fail("one create was accepted as %s and as %s", accepted, id)
			case refusal == nil:
				accepted = id
			case refusal.Code != result.Aborted:
				c.fail("create of %s refused: %+v", id, refusal)
			case redirects < 6:
				try(redirects+1, refusal.Version)
			}
		})
	}
	for range 3 {
		soon(func() { try(0, 0) })
	}
}
