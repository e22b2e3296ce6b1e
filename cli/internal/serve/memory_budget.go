package serve

import (
	"errors"
	"fmt"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// This file divides the memory that a server process may use among its caches and the Go heap. `carillon serve` calls it once, before the
// node starts.

// minMemoryBudget and maxMemoryBudget bound the budget, in bytes.
const (
	minMemoryBudget = 256 << 20
	maxMemoryBudget = 2 << 40
)

const (
	// baseBytes is about the peak memory of a busy node with the default caches. It does not grow with the number of jobs.
	baseBytes = 512 << 20
	// maxMemTables is how many memtables the store can hold at once.
	maxMemTables = 3
)

// cacheSizes holds the sizes of a node's caches, in bytes.
type cacheSizes struct {
	Block, MemTable, Rows int64
}

// cachesFor returns the cache sizes for a budget. Only the block cache grows beyond the defaults, because only its working set grows
// with the stored jobs. It gets a third of what the base leaves: without cgo it is on the Go heap, which doubles between collections,
// and the operating system needs the rest to cache files.
func cachesFor(budget int64, defaults cacheSizes) cacheSizes {
	return cacheSizes{
		Block:    max(budget/16, (budget-baseBytes)/3),
		MemTable: min(budget/32, defaults.MemTable),
		Rows:     min(budget/16, defaults.Rows),
	}
}

// dueJobsFor returns the part of a budget that a backlog of due jobs may use.
func dueJobsFor(budget int64) int64 { return max(budget/16, (budget-baseBytes)/4) }

// Peak returns the most memory that the caches can use together.
func (c cacheSizes) Peak() int64 { return c.Block + maxMemTables*c.MemTable + c.Rows }

// GoLimit returns the Go runtime's soft memory limit for a process with these caches. A tenth of the budget is left for memory that
// the runtime does not count. The limit stays above the caches that are on the heap, or the collector would run continuously.
func (c cacheSizes) GoLimit(budget int64) int64 {
	outside := int64(0)
	if storeIsOffHeap {
		outside = c.Peak() - c.Rows
	}
	return max(budget-budget/10, c.Peak()+budget/4) - outside
}

// containerMemoryLimit returns the memory limit of the process's control group (v1 or v2), but at most the machine's memory. It returns 0
// if there is no limit.
func containerMemoryLimit() (int64, error) {
	limit, err := memlimit.FromCgroup()
	switch {
	case errors.Is(err, memlimit.ErrNoLimit), errors.Is(err, memlimit.ErrNoCgroup), errors.Is(err, memlimit.ErrCgroupsNotSupported):
		return 0, nil
	case err != nil:
		return 0, fmt.Errorf("read the control group's memory limit: %w", err)
	}
	if physical, err := memlimit.FromSystem(); err == nil {
		limit = min(limit, physical)
	}
	return int64(min(limit, maxMemoryBudget)), nil
}
