package hosted

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/store"
)

// mapKey is the key of the store's copy of the slot map. The copy lets a restarting node find its shards even if the control
// plane is unavailable.
var mapKey = store.AppendKey(nil, 0, []byte{'M'})

const mapRowVersion = 1

// SlotMap maps jobs to shards: a job hashes to a slot, and each slot belongs to one shard. It is not modified after it has been
// created, so it may be read concurrently.
type SlotMap struct {
	Version uint64
	// IDs are the shards, in ascending order.
	IDs []uint32
	// Slots holds the shard of each slot.
	Slots [control.Slots]uint32
}

// NewSlotMap converts the control plane's map. It returns an error unless every slot belongs to a shard that exists.
func NewSlotMap(m *control.Map) (*SlotMap, error) {
	s := &SlotMap{Version: m.Version, Slots: m.Slots}
	for _, shard := range m.Shards {
		s.IDs = append(s.IDs, shard.ID)
	}
	return s, s.check()
}

func (s *SlotMap) check() error {
	if len(s.IDs) == 0 || !slices.IsSorted(s.IDs) {
		return errors.New("slot map has no shards, or its shards are out of order")
	}
	for slot, shard := range s.Slots {
		if _, ok := slices.BinarySearch(s.IDs, shard); !ok {
			return fmt.Errorf("slot map: slot %d belongs to shard %d, which does not exist", slot, shard)
		}
	}
	return nil
}

// ShardOf returns the shard of a job.
func (s *SlotMap) ShardOf(tenant, jobID string) uint32 { return s.Slots[fsm.Slot(tenant, jobID)] }

// Equal reports whether both maps are the same.
func (s *SlotMap) Equal(o *SlotMap) bool {
	return s.Version == o.Version && s.Slots == o.Slots && slices.Equal(s.IDs, o.IDs)
}

func (s *SlotMap) encode() []byte {
	b := []byte{mapRowVersion}
	b = binary.AppendUvarint(b, s.Version)
	b = binary.AppendUvarint(b, uint64(len(s.IDs)))
	for _, shard := range s.IDs {
		b = binary.AppendUvarint(b, uint64(shard))
	}
	for _, shard := range s.Slots {
		b = binary.AppendUvarint(b, uint64(shard))
	}
	return b
}

func decodeSlotMap(b []byte) (*SlotMap, error) {
	if len(b) == 0 || b[0] != mapRowVersion {
		return nil, errors.New("decode slot map: unknown version")
	}
	b = b[1:]
	next := func() (uint64, error) {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			return 0, errors.New("decode slot map: truncated")
		}
		b = b[n:]
		return v, nil
	}
	s := &SlotMap{}
	var err error
	if s.Version, err = next(); err != nil {
		return nil, err
	}
	n, err := next()
	if err != nil {
		return nil, err
	}
	if n > control.MaxShards {
		return nil, fmt.Errorf("decode slot map: too many shards (%d)", n)
	}
	s.IDs = make([]uint32, n)
	for _, list := range [][]uint32{s.IDs, s.Slots[:]} {
		for i := range list {
			v, err := next()
			if err != nil {
				return nil, err
			}
			if v > store.MaxShard {
				return nil, fmt.Errorf("decode slot map: shard id %d is out of range", v)
			}
			list[i] = uint32(v)
		}
	}
	if len(b) > 0 {
		return nil, errors.New("decode slot map: unexpected trailing bytes")
	}
	return s, s.check()
}

// LoadSlotMap reads the store's copy of the map. It returns nil if there is none.
func LoadSlotMap(engine store.Engine) (*SlotMap, error) {
	row, ok, err := engine.Get(mapKey)
	if err != nil {
		return nil, fmt.Errorf("read slot map: %w", err)
	}
	if !ok {
		return nil, nil
	}
	return decodeSlotMap(row)
}

// SaveSlotMap writes the map durably to this store.
func SaveSlotMap(engine store.Engine, s *SlotMap) error {
	b := engine.NewBatch()
	b.Set(mapKey, s.encode())
	wait, err := engine.Commit(b, true)
	if err == nil {
		err = wait()
	}
	if err != nil {
		return fmt.Errorf("write slot map: %w", err)
	}
	return nil
}
