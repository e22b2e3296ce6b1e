package hosted

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// mapKey is the key of the store's copy of the slot map. The copy lets a restarting node find its shards even if the control
// plane is unavailable.
var mapKey = store.AppendKey(nil, 0, []byte{'M'})

// LoadMap reads the store's copy of the map. It returns nil if there is none.
func LoadMap(source store.Source) (*shard.Map, error) {
	row, ok, err := source.Get(mapKey)
	if err != nil {
		return nil, fmt.Errorf("read slot map: %w", err)
	}
	if !ok {
		return nil, nil
	}
	return shard.DecodeMap(row)
}

// SaveMap writes the map durably to this store.
func SaveMap(engine store.Engine, m *shard.Map) error { return writeMap(engine, m, true) }

// AdvanceMap is SaveMap without a sync. Writes become durable in order, so the map is on disk before anything that relies on it, such
// as the removal of a parent. A node that loses it in a crash learns it again.
func AdvanceMap(engine store.Engine, m *shard.Map) error { return writeMap(engine, m, false) }

func writeMap(engine store.Engine, m *shard.Map, sync bool) error {
	b := engine.NewBatch()
	b.Set(mapKey, m.Encode())
	wait, err := engine.Commit(b, sync)
	if err == nil && sync {
		err = wait()
	}
	if err != nil {
		return fmt.Errorf("write slot map: %w", err)
	}
	return nil
}
