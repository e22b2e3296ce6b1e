package admission

import (
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/hosted"
)

// shedRetryAfter is the retry hint for work that is rejected because firing lags. An overload rarely ends sooner.
const shedRetryAfter = time.Second

const (
	// busyLoop is the utilization at which the replica loop counts as the bottleneck.
	busyLoop = 0.7
	// busyFor is how long the loop then keeps counting as busy. Limiting the intake lowers the utilization, which would otherwise
	// lift the limit at once.
	busyFor = 2 * time.Second
	// bytesPerLease is how many bytes of new work an overrun node accepts for each lease that it grants: two thirds of the smallest
	// job. minBudget is the least it accepts per quarter of a second, which is enough for clients that create jobs occasionally.
	bytesPerLease = 128
	minBudget     = 64 << 10
)

// yieldLag is how long due timers may wait before compactions yield to them. It is short because the node checks only four times
// a second. With a higher threshold, a compaction would already have made jobs late.
const yieldLag = 10 * time.Millisecond

// intake keeps an overrun node from accepting work faster than it delivers it (ADR 0021). The limit applies only if there is a
// backlog and the replica loop is busy too. A backlog alone may mean that there are too few workers, and a busy loop alone may
// have nothing to do but accept new work. Only the replica loop uses an intake.
type intake struct {
	overrun func() (overrun bool, leases uint64)
	// setBusy reports to the dispatcher whether the loop counts as busy.
	setBusy func(bool)
	// leases is the total number of leases that had been granted at the previous call of budget.
	leases uint64
	// busyUntil is the time at which the loop stops counting as busy.
	busyUntil time.Time
}

// budget returns how many bytes of new work may be accepted until the next call. busy is the loop's utilization since the
// previous call, from 0 to 1.
func (in *intake) budget(now time.Time, busy float64) int {
	overrun, leases := in.overrun()
	granted := leases - in.leases
	in.leases = leases
	if busy >= busyLoop {
		in.busyUntil = now.Add(busyFor)
	}
	isBusy := now.Before(in.busyUntil)
	in.setBusy(isBusy)
	if !overrun || !isBusy {
		return math.MaxInt
	}
	return max(minBudget, int(granted)*bytesPerLease)
}

// Regulator returns the function for replica.HostConfig.Room, which the replica loop calls four times a second for its budget of
// new work. It also makes compactions yield to overdue timers (ADR 0022), and tells the dispatcher whether the loop is busy (ADR 0057).
func Regulator(local *hosted.Shards) func(busy float64) int {
	in := &intake{overrun: local.Dispatcher.Overrun, setBusy: local.Dispatcher.SetBusy}
	return func(busy float64) int {
		if len(local.Dispatcher.Behind(yieldLag)) > 0 {
			local.Engine.Yield()
		}
		return in.budget(time.Now(), busy)
	}
}
