package admin

import (
	"sync"

	"github.com/carillon-scheduler/carillon/node/internal/backlog"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

// DueJobs adds a trend to the dispatcher's report of its due jobs. It is safe for concurrent use.
type DueJobs struct {
	backlog.Reporter
	Clock hosted.Clock

	mu    sync.Mutex
	trend backlog.Trend
}

// Behind returns how far this node is behind with starting jobs, or nil if it keeps up. Each call is also a sample for the trend.
func (d *DueJobs) Behind() *clusterv1.NodeBacklog {
	d.mu.Lock()
	defer d.mu.Unlock()
	var late backlog.Late
	if d.Clock.MayFire() { // otherwise jobs wait for the clock, which has its own alarm
		late = d.Late()
	}
	nowMS := d.Clock.Now()
	growth, isKnown := d.trend.Observe(nowMS, late)
	if late.Jobs == 0 {
		return nil
	}
	behind := &clusterv1.NodeBacklog{Jobs: uint64(late.Jobs), LatenessMs: max(0, nowMS-late.OldestMS)}
	if isKnown {
		behind.GrowthPerSecond = &growth
	}
	return behind
}
