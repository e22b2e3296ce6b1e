package store

import "fmt"

// ShardBytes estimates the disk space that a shard's rows use. It leaves out rows that have not been flushed to table files.
func (p *Pebble) ShardBytes(shard uint32) (uint64, error) {
	if err := p.enter(); err != nil {
		return 0, fmt.Errorf("estimate the size of shard %d: %w", shard, err)
	}
	defer p.gate.leave()
	size, err := p.db.EstimateDiskUsage(Span(shard))
	if err != nil {
		return 0, fmt.Errorf("estimate the size of shard %d: %w", shard, err)
	}
	return size, nil
}
