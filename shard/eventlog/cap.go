package eventlog

import "github.com/carillon-scheduler/carillon/shard"

// Cap moves a checkpoint back to the end of each log that it has passed, so that it does not skip the events that a restored shard
// writes next. ends has the Meta.event_offset of some shards of m. An empty or malformed checkpoint is returned unchanged.
func Cap(checkpoint string, m *shard.Map, ends map[uint32]uint64) string {
	c, err := ParseCursor(checkpoint)
	if err != nil {
		return checkpoint
	}
	for i, id := range logsOf(m).shards {
		if end, ok := ends[id]; ok && i < len(c.positions) && c.positions[i].offset >= end {
			c.positions[i].offset, c.positions[i].index = end, 0
		}
	}
	return c.String()
}
