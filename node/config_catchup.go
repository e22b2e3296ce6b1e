package node

import (
	"cmp"
	"fmt"
)

const (
	defaultSnapshotRateBytes = 48 << 20
	// minSnapshotRateBytes is twice the average rate below which a receiver abandons a snapshot.
	minSnapshotRateBytes = 2 << 20
	maxSnapshotRateBytes = 16 << 30

	defaultCatchUpLogBytes = 4 << 30
	minCatchUpLogBytes     = 1 << 20
	maxCatchUpLogBytes     = 1 << 40
)

func (c *Config) snapshotRateBytes() int64 {
	return cmp.Or(c.SnapshotRateBytes, defaultSnapshotRateBytes)
}

func (c *Config) catchUpLogBytes() int64 { return cmp.Or(c.CatchUpLogBytes, defaultCatchUpLogBytes) }

// validateCatchUp checks the settings for rebuilding replicas from snapshots.
func (c *Config) validateCatchUp() error {
	if rate := c.snapshotRateBytes(); rate < minSnapshotRateBytes || rate > maxSnapshotRateBytes {
		return fmt.Errorf("snapshot-rate-bytes: must be between %d (2 MiB) and %d (16 GiB), got %d",
			minSnapshotRateBytes, int64(maxSnapshotRateBytes), rate)
	}
	if size := c.catchUpLogBytes(); size < minCatchUpLogBytes || size > maxCatchUpLogBytes {
		return fmt.Errorf("catch-up-log-bytes: must be between %d (1 MiB) and %d (1 TiB), got %d",
			minCatchUpLogBytes, int64(maxCatchUpLogBytes), size)
	}
	return nil
}
