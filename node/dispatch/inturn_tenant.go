package dispatch

import (
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// tenantBacklog is where a tenant that has a rate waits in each queue with workers, whether or not the rate holds it back there.
type tenantBacklog map[*queue][]tenantInBand

type tenantInBand struct {
	*tenantStreams
	band *band
}

// tenantBacklogs are those of the tenants among the starved limits, by name. Locked.
func (d *Dispatcher) tenantBacklogs(starved map[limitName]bool) map[string]tenantBacklog {
	backlogs := map[string]tenantBacklog{}
	for name := range starved {
		if name.of == storagev1.LimitOf_LIMIT_OF_TENANT {
			backlogs[name.name] = tenantBacklog{}
		}
	}
	if len(backlogs) == 0 {
		return nil
	}
	now := d.cfg.Clock()
	for _, sh := range d.led {
		for _, sq := range sh.queues {
			if sh.ready && sq.queue.hasWorkers(now) {
				sq.addToBacklogs(backlogs)
			}
		}
	}
	return backlogs
}

func (sq *shardQueue) addToBacklogs(backlogs map[string]tenantBacklog) {
	for _, b := range sq.bands {
		if b == nil {
			continue
		}
		for name, t := range b.tenants {
			if backlog := backlogs[name]; backlog != nil && len(t.offers) > 0 {
				backlog[sq.queue] = append(backlog[sq.queue], tenantInBand{t, b})
			}
		}
	}
}

// wantInTurn adds to what the shards led here want of the tenant's rate where turns are owed. Each queue names the shards in which its next turn waits,
// so that none keeps the rate from another. Locked.
func (backlog tenantBacklog) wantInTurn(wants []Want) {
	owed := map[uint32]bool{}
	for q, waiting := range backlog {
		for _, t := range q.nextAmong(waiting) {
			owed[t.band.sq.shard.id] = true
		}
	}
	if !slices.ContainsFunc(wants, func(w Want) bool { return w.Parts && !owed[w.Shard] }) {
		return
	}
	for i := range wants {
		wants[i].OwedParts = owed[wants[i].Shard]
	}
}

// nextAmong are the bands of a tenant's next priority, and of these those with a key that has missed many turns, if any has one.
func (q *queue) nextAmong(waiting []tenantInBand) []tenantInBand {
	var waits uint16
	for _, t := range waiting {
		waits |= 1 << t.band.rank
	}
	rank := q.next(waits)
	next := filter(waiting, func(t tenantInBand) bool { return t.band.rank == rank })
	if overdue := filter(next, tenantInBand.hasOverdueKey); len(overdue) > 0 {
		return overdue
	}
	return next
}
