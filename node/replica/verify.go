package replica

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
)

// Verify requests a check of a replica's rows as the entry at Index left them. The rows are in that state from the
// commit of the requesting turn until the next turn. Every replica of the shard makes the request, with the same
// Index, Term and Chain.
type Verify struct {
	Shard uint32
	// ID is the verification id from the command.
	ID          string
	Index, Term uint64
	// Chain is the hash chain over the entries up to Index and what they wrote.
	Chain uint64
}

// requestVerifies emits the verifications that the last applied entry requested. If there are any, nothing more is
// applied in this turn.
func (o *outbox) requestVerifies(r *replica, ids []string) {
	for _, id := range ids {
		r.verifying = true
		o.next.Verifies = append(o.next.Verifies, Verify{
			Shard: r.shard, ID: id, Index: r.applied.index, Term: r.applied.term, Chain: r.applied.chain,
		})
	}
}

// passVerifies passes a snapshot of the engine to OnVerify for each verification request.
func (h *Host) passVerifies(turn Turn) error {
	if h.cfg.OnVerify == nil {
		return nil
	}
	for _, v := range turn.Verifies {
		rows, err := h.core.engine.NewSnapshot()
		if err != nil {
			return fmt.Errorf("snapshot shard %d: %w", v.Shard, err)
		}
		h.cfg.OnVerify(v, rows)
	}
	return nil
}

// AppliedAt returns the applied index stored in a shard's rows, and the hash chain at that index.
func AppliedAt(rows store.Source, shard uint32) (index, chain uint64, err error) {
	applied, err := loadRow(rows, shard, keys.KindApplied, decodeApplied)
	if err != nil {
		return 0, 0, fmt.Errorf("read applied index of shard %d: %w", shard, err)
	}
	return applied.index, applied.chain, nil
}
