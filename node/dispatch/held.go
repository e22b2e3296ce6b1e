package dispatch

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// Held returns the live leases of a claim in the shards led here, and takes none: a retried poll asks every leader for
// them before it takes new ones anywhere. From then on no call of the claim gives them back. shards are those in which it has no
// others, and none on their way. The executions are shared and must not be changed.
func (d *Dispatcher) Held(claimID string) (leases []*storagev1.Execution, shards []uint32, err error) {
	d.mu.Lock()
	held := d.leases.leasesOf(claimID)
	d.leases.share(claimID)
	p := d.polls.byClaim[claimID]
	for _, sh := range d.shards.led {
		if sh.ready && !sh.doubted && (p == nil || p.reserved == 0 || sh.round == nil) {
			shards = append(shards, sh.id)
		}
	}
	d.mu.Unlock()
	leases, err = d.leases.readLeases(claimID, held)
	return leases, shards, err
}

// endInDoubt ends a poll for which a round may or may not have leased something: what more it took might be more than it asked for. Locked.
func (d *Dispatcher) endInDoubt(r *round, p *poll, err error) {
	if err != nil && d.cfg.IsAmbiguous(err) {
		r.shard.doubted, p.inDoubt, p.closing = true, true, true
		d.polls.rise(p)
	}
}
