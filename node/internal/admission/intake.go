package admission

import (
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// delayPerPriority is how much longer new work may have to wait with each step of priority: what is of priority 0
	// is refused once the queue before it is 100 ms long, priority 9 at 1 s.
	delayPerPriority = 100 * time.Millisecond
	// triggerDelay is that of a trigger, whose job's priority only the shard knows.
	triggerDelay = 6 * delayPerPriority
	// UrgentQueueDelay is that of priority 6, the first above the default.
	UrgentQueueDelay = 7 * delayPerPriority
	// shedRetryAfter is what callers are told whose command was refused for that: an overload does not pass in a moment.
	shedRetryAfter = time.Second
)

// MaxQueueDelay tells new work, which an overloaded shard refuses by priority, from everything that accepted work needs: claims,
// heartbeats, completions and what the node itself proposes. All jobs of a CreateJobs are of one priority.
func MaxQueueDelay(cmd *storagev1.Command) time.Duration {
	switch {
	case cmd.CreateJobs != nil:
		return time.Duration(cmd.CreateJobs.Items[0].GetTemplate().GetPriority()+1) * delayPerPriority
	case cmd.TriggerJob != nil:
		return triggerDelay
	default:
		return 0
	}
}

const (
	// busyLoop is the part of its time from which on the replicas' loop is what everything waits for.
	busyLoop = 0.7
	// busyFor is for how long it counts as that: the bound itself lets the loop rest.
	busyFor = 2 * time.Second
	// bytesPerLease is how many bytes of new work an overrun node takes in for each lease: two thirds of the smallest job. minBudget
	// each quarter of a second is enough for those who create a job now and then.
	bytesPerLease = 128
	minBudget     = 64 << 10
)

// yieldLag is how long due timers may wait before compactions yield to them. It is short because the node looks only four times a
// second: to wait for lateness would let a compaction cause it first.
const yieldLag = 10 * time.Millisecond

// intake keeps a node that is overrun from taking in more than it hands out (ADR 0021). A backlog alone is no reason, nor is a busy loop:
// workers may be what is scarce, or the new work may be all that there is. It belongs to who calls room.
type intake struct {
	overrun func() (overrun bool, leases uint64)
	// setBusy is told whether the loop counts as busy.
	setBusy func(bool)
	// leases is how many had been granted when room was last called.
	leases uint64
	// busyUntil is until when the loop counts as busy.
	busyUntil time.Time
}

// budget is how many bytes of new work may come until it is asked again; busy is the part of the time since then that the loop worked.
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
// new work. It also makes compactions yield to overdue timers (ADR 0022), and tells the dispatcher whether the loop is busy (ADR 0020).
func Regulator(local *hosted.Shards) func(busy float64) int {
	in := &intake{overrun: local.Dispatcher.Overrun, setBusy: local.Dispatcher.SetBusy}
	return func(busy float64) int {
		if len(local.Dispatcher.Behind(yieldLag)) > 0 {
			local.Engine.Yield()
		}
		return in.budget(time.Now(), busy)
	}
}
