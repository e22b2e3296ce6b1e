package sim

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// claimLedger checks invariant C1 (ADR 0027): once a worker has received the response to a claim, no lease of that claim
// expires without having been in the response. The worker drops the claim id then, so such a lease would cost its execution
// an attempt that never ran.
//
// The protocol does not promise this for every claim. A claim is excused if:
//   - a node waited as long as it should for a shard to report the claim's leases, and gave up;
//   - leases were proposed for a call whose caller had already given up on it;
//   - some of its leases were to be released, which is best effort;
//   - a deposed leader reported on a shard that already had a new one; or
//   - the simulation discarded a dispatcher while the claim waited there, which no real node does.
type claimLedger map[string]*claimRecord

type claimRecord struct {
	// granted are the committed leases, and delivered those in the response that the worker received.
	granted, delivered []leaseID
	answered, excused  bool
}

// leaseID identifies a lease: fencing tokens are unique within a slot, whichever shard has it.
type leaseID struct {
	slot  uint16
	token uint64
}

func leaseOf(e *storagev1.Execution) leaseID { return leaseID{keys.Slot(e.Tenant, e.JobId), e.Fencing} }

func (l claimLedger) of(claimID string) *claimRecord {
	if l[claimID] == nil {
		l[claimID] = &claimRecord{}
	}
	return l[claimID]
}

func (l claimLedger) excuse(claimID string) { l.of(claimID).excused = true }

// grant records a committed lease.
func (l claimLedger) grant(claimID string, id leaseID) {
	record := l.of(claimID)
	record.granted = append(record.granted, id)
}

// stranded reports whether the expiry of a lease violates C1.
func (l claimLedger) stranded(claimID string, id leaseID) bool {
	record := l.of(claimID)
	return record.answered && !record.excused && !slices.Contains(record.delivered, id)
}

// deliver records the response that a worker received, and checks C2: it holds no more leases than the worker asked for, and
// each of them once and committed under this claim.
func (c *cluster) deliver(k claim, leases []*storagev1.Execution) {
	record := c.claims.of(k.id)
	record.answered = true
	if len(leases) > k.max {
		c.fail("C2: %s asked for %d leases and received %d", k.id, k.max, len(leases))
	}
	for _, e := range leases {
		id := leaseOf(e)
		if !slices.Contains(record.granted, id) || slices.Contains(record.delivered, id) {
			c.fail("C2: slot %d: %s received lease %d twice, or without a committed grant", id.slot, k.id, id.token)
		}
		record.delivered = append(record.delivered, id)
	}
}
