package dispatch

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// Held returns the active leases of a claim in the shards led here, without granting new ones. A retried poll collects
// them from every leader before it claims anything new. From then on, no call with this claim id releases them.
//
// shards lists the shards for which the result is complete: the claim has no other lease there, and none in flight. The
// executions are shared and must not be modified.
func (d *Dispatcher) Held(claimID string) (leases []*storagev1.Execution, shards []uint32, err error) {
	d.mu.Lock()
	active := d.leases.leasesOf(claimID)
	d.leases.markShared(claimID)
	p := d.polls.byClaim[claimID]
	for _, sh := range d.shards.led {
		if sh.ready && !sh.ambiguous && (p == nil || p.reserved == 0 || sh.round == nil) {
			shards = append(shards, sh.id)
		}
	}
	d.mu.Unlock()
	leases, err = d.leases.readLeases(claimID, active)
	return leases, shards, err
}

// closeIfAmbiguous closes a poll if err leaves it unknown whether the round granted leases. Any further lease could
// take the poll over its maximum. The caller must hold the lock.
func (d *Dispatcher) closeIfAmbiguous(r *round, p *poll, err error) {
	if err != nil && d.cfg.IsAmbiguous(err) {
		r.shard.ambiguous, p.outcomeUnknown, p.closing = true, true, true
		d.polls.dequeue(p)
	}
}
