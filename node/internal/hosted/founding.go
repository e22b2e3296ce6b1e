package hosted

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/store"
)

// foundingKey exists from just before a store creates the first replicas of a new cluster until they have been raised to the
// newest level, or that has timed out. Without it, a node that restarts in between could not tell the new cluster from one that
// is being upgraded.
var foundingKey = store.AppendKey(nil, 0, []byte{'F'})

// LoadFounding reports whether the store is still founding a cluster.
func LoadFounding(source store.Source) (bool, error) {
	_, founding, err := source.Get(foundingKey)
	if err != nil {
		return false, fmt.Errorf("read whether the cluster is new: %w", err)
	}
	return founding, nil
}

// SaveFounding records durably whether the store is founding a cluster.
func SaveFounding(engine store.Engine, founding bool) error {
	b := engine.NewBatch()
	if founding {
		b.Set(foundingKey, []byte{1})
	} else {
		b.Delete(foundingKey)
	}
	wait, err := engine.Commit(b, true)
	if err == nil {
		err = wait()
	}
	if err != nil {
		return fmt.Errorf("record whether the cluster is new: %w", err)
	}
	return nil
}
