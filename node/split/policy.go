package split

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	// shardsPerNode is the target once there are more nodes than a shard has replicas. Two are the fewest with which the
	// controller, which tolerates some imbalance, gives every node a leader.
	shardsPerNode = 2
	// settleTime is how long a founder must be up before it counts. Other nodes wait for the NewNodeDelay.
	settleTime = time.Minute
	// firstPause follows a cancelled or failed split. It doubles with each further one, at most maxDoublings times.
	firstPause   = time.Hour
	maxDoublings = 4
	// maxImbalance is how many times larger than its sibling a shard may be, and still be expected to divide.
	maxImbalance = 8
)

// Size measures what a split divides: a shard's pending jobs, and the disk space of all its jobs.
type Size struct{ Jobs, Bytes uint64 }

// PendingJobs returns Size.Jobs. Meta.Jobs would include the finished jobs that are still retained.
func PendingJobs(m *storagev1.Meta) uint64 {
	return m.Waiting + m.Ready + m.Leased + m.Retrying + m.Held + m.Blocked + m.Running
}

// Due is a split that the policy calls for. It is zero if there is none.
type Due struct {
	Shard  uint32
	Reason string
	// Obstacle says why the split must not start yet, if so. NeedsConsent is true if that is a limit per fairness key.
	Obstacle     string
	NeedsConsent bool
	// IsAnnouncement is true if the obstacle is only the delay for added nodes, which needs no operator.
	IsAnnouncement bool
}

// Policy chooses the shards to split automatically. A new controller starts with the zero value, and so waits for the founders to
// settle again. It is not safe for concurrent use.
type Policy struct {
	// upSinceMS is since when each founder has been live and not draining.
	upSinceMS map[string]int64
}

// Next returns the split that is due. It does not use c.Reports. sizes lacks the shards that could not be measured, and auto
// must be the result of WithNodes for c.
func (p *Policy) Next(c *Cluster, auto control.AutoSplitRecord, sizes map[uint32]Size) Due {
	nodes := p.countNodes(c, auto)
	if !auto.Enabled || c.Record.IsRunning() {
		return Due{}
	}
	due := dueBySize(c.Map, auto.AutoSplitSettings, sizes)
	if due.Shard == 0 || due.Obstacle != "" {
		due = cmp.Or(dueByNodes(c, auto, nodes, sizes), due)
	}
	switch resumeMS := pausedUntilMS(c, auto); {
	case due.Shard == 0 || due.Obstacle != "":
	case len(c.KeyLimited) > 0 && !auto.LoosenKeyLimits:
		due.NeedsConsent, due.Obstacle = true, fmt.Sprintf("that would loosen the limits per fairness key for jobs without a {tag} "+
			"(queues: %s); give those queues --exact-key-limits, or accept that with "+
			"'carillon cluster auto-split on --loosen-key-limits'", c.keyLimitedNames())
	case c.NowMS < resumeMS:
		due.Obstacle = fmt.Sprintf("automatic splits are paused until %s after a %s split; resume them with 'carillon cluster auto-split on'",
			time.UnixMilli(resumeMS).UTC().Format(time.RFC3339), c.Record.Phase)
	}
	return due
}

// nodeCounts counts the home nodes that are up, the founders among them, and those founders that have been up for settleTime.
type nodeCounts struct{ up, founders, settled int }

func (p *Policy) countNodes(c *Cluster, auto control.AutoSplitRecord) nodeCounts {
	_, up := homeNodes(c)
	since, settled := map[string]int64{}, 0
	for _, name := range among(up, splitNames(auto.Founders)) {
		if since[name] = cmp.Or(p.upSinceMS[name], c.NowMS); c.NowMS-since[name] >= settleTime.Milliseconds() {
			settled++
		}
	}
	p.upSinceMS = since
	return nodeCounts{up: len(up), founders: len(since), settled: settled}
}

// dueByNodes chooses the shard with the most slots, and among those the one with the most jobs. Slots predict the load even in an
// empty cluster, and do not lead to one huge {tag} again and again.
func dueByNodes(c *Cluster, auto control.AutoSplitRecord, nodes nodeCounts, sizes map[uint32]Size) Due {
	m := c.Map
	if !needsMoreShards(m, nodes.up) {
		return Due{}
	}
	due := Due{Reason: fmt.Sprintf("the cluster has %d nodes", nodes.up)}
	due.Shard = slices.MaxFunc(m.Shards(), func(a, b uint32) int {
		return cmp.Or(cmp.Compare(len(m.SlotsOf(a)), len(m.SlotsOf(b))), cmp.Compare(sizes[a].Jobs, sizes[b].Jobs))
	})
	switch {
	case c.NowMS >= announcedStartMS(auto) || needsMoreShards(m, nodes.settled):
	case needsMoreShards(m, nodes.founders):
		due.Obstacle = "a node of a new cluster counts only after it has been up for a minute"
	default:
		due.Obstacle, due.IsAnnouncement = announcement(auto, nodes.up), true
	}
	return due
}

// dueBySize chooses the shard that is furthest above a threshold. It prefers those that a split can be expected to divide.
func dueBySize(m *shard.Map, s backend.AutoSplitSettings, sizes map[uint32]Size) (undividable Due) {
	fullness := map[uint32]float64{}
	for id, size := range sizes {
		fullness[id] = max(float64(size.Jobs)/float64(s.MaxJobs), float64(size.Bytes)/float64(s.MaxBytes))
	}
	for _, id := range slices.SortedStableFunc(slices.Values(m.Shards()), func(a, b uint32) int { return cmp.Compare(fullness[b], fullness[a]) }) {
		if fullness[id] <= 1 {
			break
		}
		due, flag := Due{Shard: id, Reason: fmt.Sprintf("it has more than %d pending jobs", s.MaxJobs)}, "--max-jobs"
		if sizes[id].Jobs <= s.MaxJobs {
			due.Reason, flag = fmt.Sprintf("its jobs take more than %d MiB", s.MaxBytes>>20), "--max-bytes"
		}
		if due.Obstacle = whyUndividable(m, id, fullness, flag); due.Obstacle == "" {
			return due
		}
		undividable = cmp.Or(undividable, due)
	}
	return undividable
}

// whyUndividable judges a shard by the split that created it. If nearly everything is on this side, the jobs are concentrated in a few
// slots, and further splits would only copy them and leave empty shards behind. flag names the threshold that the shard exceeds.
func whyUndividable(m *shard.Map, id uint32, fullness map[uint32]float64, flag string) string {
	remedy := fmt.Sprintf("spread the jobs over more tags, or raise the threshold with 'carillon cluster auto-split on %s N'", flag)
	if len(m.SlotsOf(id)) < 2 {
		return "it has a single slot; " + remedy
	}
	birth, ok := m.BirthOf(id)
	if !ok {
		return ""
	}
	var sibling float64
	for _, other := range m.Descendants(birth.Parent) {
		switch f, measured := fullness[other]; {
		case !measured:
			return fmt.Sprintf("shard %d cannot be measured; see 'carillon cluster status --shards'", other)
		case other != id:
			sibling += f
		}
	}
	if fullness[id] > maxImbalance*sibling {
		return "its last split left nearly all jobs on one side, so they probably share a {tag}; " + remedy
	}
	return ""
}

// pausedUntilMS returns the end of the pause after an unsuccessful split, or 0.
func pausedUntilMS(c *Cluster, auto control.AutoSplitRecord) int64 {
	r, newest := c.Record, slices.Max(c.Map.Shards())
	if r.Heir <= newest || r.Heir == auto.ResumedAfter {
		return 0
	}
	earlier := (r.Heir - newest) / 2 // each attempt since the last success has taken two ids
	return r.EndedMS + firstPause.Milliseconds()<<min(earlier, maxDoublings)
}
