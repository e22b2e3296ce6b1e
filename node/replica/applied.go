package replica

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
)

// AppliedIndex returns the index of the last entry that was applied to a shard's rows in source.
func AppliedIndex(source store.Source, shard uint32) (uint64, error) {
	applied, err := loadRow(source, shard, keys.KindApplied, decodeApplied)
	if err != nil {
		return 0, fmt.Errorf("read the applied index of shard %d: %w", shard, err)
	}
	return applied.index, nil
}
