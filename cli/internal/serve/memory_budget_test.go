package serve

import "testing"

const mib = 1 << 20

var defaults = cacheSizes{Block: 64 * mib, MemTable: 48 * mib, Rows: 64 * mib}

func TestCachesForABudget(t *testing.T) {
	for budget, want := range map[int64]cacheSizes{
		minMemoryBudget: {16 * mib, 8 * mib, 16 * mib},
		512 * mib:       {32 * mib, 16 * mib, 32 * mib},
		2048 * mib:      {512 * mib, 48 * mib, 64 * mib},
		8192 * mib:      {2560 * mib, 48 * mib, 64 * mib},
	} {
		if got := cachesFor(budget, defaults); got != want {
			t.Errorf("budget %d: got %+v, want %+v", budget, got, want)
		}
	}
}

// total returns the most memory that a process uses while the Go runtime keeps to its limit.
func total(c cacheSizes, budget int64) int64 {
	if storeIsOffHeap {
		return c.GoLimit(budget) + c.Block + maxMemTables*c.MemTable
	}
	return c.GoLimit(budget)
}

func TestEveryBudgetLeavesHeadroom(t *testing.T) {
	for budget := int64(minMemoryBudget); budget <= maxMemoryBudget; budget *= 2 {
		c := cachesFor(budget, defaults)
		if c.Peak() > budget/2 || total(c, budget) != budget-budget/10 {
			t.Errorf("budget %d: the caches take %d, and the process %d", budget, c.Peak(), total(c, budget))
		}
	}
}

func TestTheGoLimitStaysAboveOversizedCaches(t *testing.T) {
	c := cacheSizes{Block: 4096 * mib, MemTable: 48 * mib, Rows: 64 * mib}
	if got, want := total(c, 1024*mib), c.Peak()+256*mib; got != want {
		t.Errorf("the process may use %d, want %d", got, want)
	}
}
