package hosted

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/store"
)

// mapKey is the key of the store's copy of the slot map. The copy lets a restarting node find its shards even if the control
// plane is unavailable.
var mapKey = store.AppendKey(nil, 0, []byte{'M'})

const mapRowVersion = 1

// ConvertMap converts the control plane's map. It returns an error unless every slot belongs to a shard that exists.
func ConvertMap(m *control.Map) (*shard.Map, error) {
	var ids []uint32
	for _, s := range m.Shards {
		ids = append(ids, s.ID)
	}
	return shard.NewMap(m.Version, ids, m.Slots)
}

func encodeMap(m *shard.Map) []byte {
	b, slots := []byte{mapRowVersion}, m.Slots()
	b = binary.AppendUvarint(b, m.Version())
	b = binary.AppendUvarint(b, uint64(len(m.Shards())))
	for _, id := range slices.Concat(m.Shards(), slots[:]) {
		b = binary.AppendUvarint(b, uint64(id))
	}
	return b
}

func decodeMap(b []byte) (*shard.Map, error) {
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
	version, err := next()
	if err != nil {
		return nil, err
	}
	n, err := next()
	if err != nil {
		return nil, err
	}
	if n > control.MaxShards {
		return nil, fmt.Errorf("decode slot map: too many shards (%d)", n)
	}
	ids, slots := make([]uint32, n), [fsm.Slots]uint32{}
	for _, list := range [][]uint32{ids, slots[:]} {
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
	return shard.NewMap(version, ids, slots)
}

// LoadMap reads the store's copy of the map. It returns nil if there is none.
func LoadMap(engine store.Engine) (*shard.Map, error) {
	row, ok, err := engine.Get(mapKey)
	if err != nil {
		return nil, fmt.Errorf("read slot map: %w", err)
	}
	if !ok {
		return nil, nil
	}
	return decodeMap(row)
}

// SaveMap writes the map durably to this store.
func SaveMap(engine store.Engine, m *shard.Map) error {
	b := engine.NewBatch()
	b.Set(mapKey, encodeMap(m))
	wait, err := engine.Commit(b, true)
	if err == nil {
		err = wait()
	}
	if err != nil {
		return fmt.Errorf("write slot map: %w", err)
	}
	return nil
}
