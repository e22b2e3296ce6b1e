package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/backup/archive"
)

// resumer finds out where the archive's logs end after a start. It checks that the shards have the same entries, because they do
// not if the data directories were replaced by earlier copies. It belongs to the logWriter.
type resumer struct {
	*shared
	// atStart has the shards that the node knew of at its start, with the last index of their local logs, or 0 if it had none.
	atStart map[uint32]uint64
	// positions are those of the history listed.
	listed    string
	positions map[uint32]archive.Position
}

func newResumer(s *shared) resumer {
	r := resumer{shared: s, atStart: map[uint32]uint64{}}
	for _, id := range s.Local.Map.Shards() {
		r.atStart[id] = 0
	}
	for _, status := range s.Local.Host.Status() {
		r.atStart[status.Shard] = status.LogLast
	}
	return r
}

// learnPositions adds to the ledger those of the shards that may have been archived before the start, and on which no other node has
// reported. It lists a history at most once.
func (r *resumer) learnPositions(ctx context.Context, h *archive.History, shards []uint32) error {
	for _, id := range shards {
		if _, existed := r.atStart[id]; !existed || r.ledger.of(id).last != 0 {
			continue
		}
		if r.listed != h.ID {
			positions, err := h.Positions(ctx, slices.Collect(maps.Keys(r.atStart)))
			if err != nil {
				return fmt.Errorf("list %s: %w", r.location, err)
			}
			r.listed, r.positions = h.ID, positions
		}
		at, ok := r.positions[id]
		if !ok {
			continue
		}
		if continues, err := r.continues(ctx, id, at); err != nil {
			return err
		} else if !continues {
			return r.endDiverged(ctx, h, id)
		}
		p := progressOfBase(at.Base)
		p.run = run{after: at.Base.Index, last: at.Index, coveredMS: at.CoveredMS}
		r.ledger.learn(knowledge{history: h.ID, shards: map[uint32]progress{id: p}})
	}
	return nil
}

// continues reports whether a shard's log has the last entry that the archive has. It returns errWaiting if it cannot tell yet.
func (r *resumer) continues(ctx context.Context, id uint32, at archive.Position) (_ bool, err error) {
	if status, _ := r.Local.Host.StatusOf(id); status.Applied < at.Index {
		reading, cancel := context.WithTimeout(ctx, barrierWait)
		defer cancel()
		if !status.Split.Sealed && r.Local.Host.Read(reading, id, false) != nil { // another node may have become the leader
			return false, errWaiting
		}
	}
	snapshot, err := r.Local.Engine.NewSnapshot()
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, snapshot.Close()) }()
	s, err := openShard(snapshot, id)
	if s == nil {
		return false, cmp.Or(err, errWaiting)
	}
	checksum, err := s.checksumOf(at.Index)
	switch {
	case s.log.Applied < at.Index || at.IsSealed && s.meta.GetSeal() == nil:
		return false, err
	case checksum == 0 || at.Checksum == 0: // nothing can be compared, so the entry must not have been written since the start
		return at.IsSealed || at.Index <= r.atStart[id], err
	}
	return checksum == at.Checksum, err
}

// endDiverged ends a history that has entries which a shard has lost. Going on would archive different ones under the same indexes.
func (r *resumer) endDiverged(ctx context.Context, h *archive.History, id uint32) error {
	return cmp.Or(r.endHistory(ctx, h, fmt.Sprintf("the archive has entries that shard %d lacks", id)), errWaiting)
}
