package hosted

import (
	"encoding/json"
	"fmt"

	"github.com/carillon-scheduler/carillon/store"
)

// unregisteredKey exists from a failover, or the restore of a part of a cluster's shards, until they are registered and ready to run.
var unregisteredKey = store.AppendKey(nil, 0, []byte{'U'})

// Unregistered describes the shards that a store has yet to register with its cluster; see control.Registry. It is zero if there
// are none.
type Unregistered struct {
	Origin string `json:"origin"`
	// Node is the name under which the shards are awaited, and FirstNode that of the node which has the control plane.
	Node      string `json:"node"`
	FirstNode string `json:"first_node"`
}

// Exists reports whether there are shards to register.
func (u Unregistered) Exists() bool { return u.Origin != "" }

// LoadUnregistered reads what SaveUnregistered has recorded.
func LoadUnregistered(source store.Source) (u Unregistered, err error) {
	row, ok, err := source.Get(unregisteredKey)
	if ok && err == nil {
		err = json.Unmarshal(row, &u)
	}
	if err != nil {
		return Unregistered{}, fmt.Errorf("read whether the shards are registered: %w", err)
	}
	return u, nil
}

// SaveUnregistered records u durably, together with all earlier writes.
func SaveUnregistered(engine store.Engine, u Unregistered) error {
	row, err := json.Marshal(u)
	if err != nil {
		return err
	}
	b := engine.NewBatch()
	if u.Exists() {
		b.Set(unregisteredKey, row)
	} else {
		b.Delete(unregisteredKey)
	}
	wait, err := engine.Commit(b, true)
	if err == nil {
		err = wait()
	}
	if err != nil {
		return fmt.Errorf("record whether the shards are registered: %w", err)
	}
	return nil
}
