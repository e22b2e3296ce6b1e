package node

import (
	"math"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// patiencePerPriority is how much longer new work may have to wait with each step of priority: what is of priority 0
	// is refused once the queue before it is 100 ms long, priority 9 at 1 s.
	patiencePerPriority = 100 * time.Millisecond
	// triggerPatience is that of a trigger, whose job's priority only the shard knows.
	triggerPatience = 6 * patiencePerPriority
	// urgentPatience is that of priority 6, the first above the default.
	urgentPatience = 7 * patiencePerPriority
	// shedRetryAfter is what callers are told whose command was refused for that: an overload does not pass in a moment.
	shedRetryAfter = time.Second
)

// patience tells new work, which an overloaded shard refuses by priority, from everything that accepted work needs: claims,
// heartbeats, completions and what the node itself proposes. All jobs of a CreateJobs are of one priority.
func patience(cmd *storagev1.Command) time.Duration {
	switch {
	case cmd.CreateJobs != nil:
		return time.Duration(cmd.CreateJobs.Items[0].GetTemplate().GetPriority()+1) * patiencePerPriority
	case cmd.TriggerJob != nil:
		return triggerPatience
	default:
		return 0
	}
}

const (
	// busyLoop is the part of its time from which on the replicas' loop is what everything waits for.
	busyLoop = 0.7
	// busyFor is for how long it counts as that: the bound itself lets the loop rest.
	busyFor = 2 * time.Second
	// roomPerLease is how many bytes of new work an overrun node takes in for each lease: two thirds of the smallest job. leastRoom
	// each quarter of a second is enough for those who create a job now and then.
	roomPerLease = 128
	leastRoom    = 64 << 10
)

// yieldLag is how long due timers may wait before compactions yield to them. It is short because the node looks only four times a
// second: to wait for lateness would let a compaction cause it first.
const yieldLag = 10 * time.Millisecond

// steering returns replica.HostConfig.Room, which does more than to answer: it has compactions yield to what is due (ADR 0022),
// and tells the dispatcher whether the loop is busy (ADR 0020).
func (n *Node) steering() func(busy float64) int {
	in := &intake{overrun: n.dispatcher.Overrun, setBusy: n.dispatcher.SetBusy}
	return func(busy float64) int {
		if len(n.dispatcher.Behind(yieldLag)) > 0 {
			n.engine.Yield()
		}
		return in.room(time.Now(), busy)
	}
}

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

// room is how many bytes of new work may come until it is asked again; busy is the part of the time since then that the loop worked.
func (in *intake) room(now time.Time, busy float64) int {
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
	return max(leastRoom, int(granted)*roomPerLease)
}
