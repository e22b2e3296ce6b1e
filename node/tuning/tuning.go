// Package tuning holds the settings that a node gives its replicas, dispatcher and cron expander where they differ from those
// packages' defaults. The simulation reads them too, so that it runs what a node runs.
//
// The package is not stable: any release may change it.
package tuning

import (
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// LogTailBytes is how much of the raft logs is kept when no replica needs it. It is small enough that most entries are deleted
	// before their memtable is flushed. Entries that a peer lacks are kept up to LaggingLogBytes.
	LogTailBytes    = 16 << 20
	LaggingLogBytes = 256 << 20
	// RowCacheBytes is the default size of the cache of ready and leased rows.
	RowCacheBytes = 64 << 20
	// ExpandPace is the minimum time between two expansions of cron jobs in a shard, so that under load they grow in size instead of
	// in number.
	ExpandPace = 20 * time.Millisecond
	// FireTick is how long a due timer may wait to share a commit with others.
	FireTick = 25 * time.Millisecond
	// SlowFireTick replaces FireTick while few timers fall due.
	SlowFireTick = 2 * FireTick
	// InterestEvery is how often a node repeats which queues its polls are waiting for.
	InterestEvery = 200 * time.Millisecond
)

const (
	// delayPerPriority is the additional queue delay that each priority level tolerates. New work of priority 0 is rejected once the
	// shard's proposal queue is 100 ms long, and priority 9 at 1 s.
	delayPerPriority = 100 * time.Millisecond
	// triggerDelay is the maximum queue delay of a trigger. It equals that of the default priority, because only the shard knows the
	// priority of the triggered job.
	triggerDelay = 6 * delayPerPriority
	// UrgentQueueDelay is the maximum queue delay of priority 6, the first above the default.
	UrgentQueueDelay = 7 * delayPerPriority
)

// MaxQueueDelay returns the longest proposal queue delay at which a shard still accepts cmd. Only new work has such a limit. The
// result is 0, meaning that cmd is never shed, for everything that accepted work needs: claims, heartbeats, completions and the
// node's own commands. All jobs in a CreateJobs have the same priority, except for repeats of a unique or debounce key.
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

// MaxTimers returns the dispatch.Config.MaxTimers that fits in the given memory, which is unlimited unless it is positive.
func MaxTimers(bytes int64) int {
	// A timer takes about 160 bytes, and an eighth as many are loaded before they are due. The rest is for the keys of MaxReady.
	const perTimer, least, most = 280, 1000, 2_000_000
	if bytes <= 0 {
		return most
	}
	return int(min(max(bytes/perTimer, least), most))
}

// MaxReady returns the dispatch.Config.MaxReady that fits in the same memory. With more keys for each flow, a seek loads more of them.
func MaxReady(dueJobsBytes int64) int {
	const least, most = 1 << 17, 1 << 20
	return min(max(MaxTimers(dueJobsBytes), least), most)
}

// TimerCacheBytes returns the memory in which replicas keep the rows of due jobs, in addition to dueJobsBytes. It grows with the due set,
// because every replica pays for a seek when a job that is not cached is picked.
func TimerCacheBytes(dueJobsBytes int64) int64 {
	const bytesPerTimer = 180
	return int64(MaxTimers(dueJobsBytes)) * bytesPerTimer
}
