package serve

import (
	"os"
	"runtime/debug"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/node"
)

// sizeMemory fits the caches in config and the Go runtime's memory limit to --memory-bytes, or else to the result of containerLimit.
// It keeps the sizes that the operator has set, and changes nothing if there is no limit. restore resets the runtime's limit.
func sizeMemory(c *cli.Context, config *node.Config, containerLimit func() (int64, error)) (restore func(), err error) {
	previous := debug.SetMemoryLimit(-1)
	restore = func() { debug.SetMemoryLimit(previous) }
	budget, source := c.Int64("memory-bytes"), "--memory-bytes"
	if budget != 0 && (budget < minMemoryBudget || budget > maxMemoryBudget) {
		return nil, exit.Usagef(c, "--memory-bytes: must be 0, or between 256MiB and 2TiB, got %d", budget)
	}
	if budget == 0 {
		source = "control group"
		if budget, err = containerLimit(); err != nil {
			config.Logger.Warn("using the default cache sizes; set --memory-bytes if memory is limited", "error", err)
		}
	}
	if budget == 0 {
		return restore, nil
	}
	if budget < minMemoryBudget {
		config.Logger.Warn("the memory limit is below the minimum of 256 MiB, so the node may be killed under load", "limit_bytes", budget)
		budget = minMemoryBudget
	}
	config.DueJobsBytes = dueJobsFor(budget)
	caches := fitCaches(c, config, budget)
	if caches.Peak() > budget*2/3 {
		config.Logger.Warn("the caches leave too little memory; lower --cache-bytes, --memtable-bytes or --row-cache-bytes",
			"caches_bytes", caches.Peak(), "memory_bytes", budget)
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(caches.GoLimit(budget))
	}
	config.Logger.Info("sized memory", "from", source, "memory_bytes", budget, "cache_bytes", caches.Block,
		"memtable_bytes", caches.MemTable, "row_cache_bytes", caches.Rows, "go_limit_bytes", debug.SetMemoryLimit(-1))
	return restore, nil
}

// fitCaches replaces the cache sizes in config that no flag has set, and returns the resulting sizes.
func fitCaches(c *cli.Context, config *node.Config, budget int64) cacheSizes {
	current := func() cacheSizes {
		return cacheSizes{Block: config.CacheBytes, MemTable: config.MemTableBytes, Rows: config.RowCacheBytes}
	}
	fitted := cachesFor(budget, current())
	if !c.IsSet("cache-bytes") {
		config.CacheBytes = fitted.Block
	}
	if !c.IsSet("memtable-bytes") {
		config.MemTableBytes = fitted.MemTable
	}
	if !c.IsSet("row-cache-bytes") {
		config.RowCacheBytes = fitted.Rows
	}
	return current()
}
