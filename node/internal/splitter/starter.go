package splitter

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/split"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// checkEvery is how often the shards are measured. After a change of either record, the pause starts at firstCheck and doubles,
// because most obstacles that follow a split last only moments.
const (
	checkEvery = 10 * time.Second
	firstCheck = checkEvery / 32
)

// Starter starts the splits that a split.Policy calls for while this node is the controller. All exported fields are required.
type Starter struct {
	Observer     *Observer
	Follower     *Follower
	Auto         *AutoStore
	Viewer       shard.Viewer
	IsController func() bool
	Logger       *slog.Logger
	// Peers has the names in --peers, if any.
	Peers []string

	policy split.Policy
}

// Run checks for due splits until ctx ends. It makes no requests while automatic splits are off, and writes only what has changed.
func (s *Starter) Run(ctx context.Context) error {
	for pause := checkEvery; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-s.Follower.wakeStarter:
			pause = firstCheck
		case <-time.After(clock.Until(pause)):
			pause = min(2*pause, checkEvery)
		}
		switch auto := s.Auto.last.Load(); {
		case auto == nil || !auto.Enabled || !s.IsController():
			s.policy = split.Policy{}
		case auto.Waiting != "" || !s.Follower.seen.Load().Record.IsRunning():
			logRetry(ctx, s.Logger, s.check(ctx))
		}
	}
}

func (s *Starter) check(ctx context.Context) error {
	c, err := s.Observer.read(ctx)
	if err != nil {
		return err
	}
	if err := s.Observer.complete(ctx, c, 0, ""); err != nil { // no parent has been chosen yet
		return err
	}
	sizes := s.measure(ctx, c)
	auto, err := s.Auto.read(ctx)
	if err != nil {
		return err
	}
	if next := split.WithNodes(auto, c, s.Peers, sizes); next != auto {
		return s.Observer.Plane.PutAutoSplit(ctx, next) // which causes another check
	}
	due := s.policy.Next(c, auto, sizes)
	if due.Shard != 0 && due.Obstacle == "" {
		if due.Obstacle, err = s.start(ctx, c, auto, due); err != nil {
			return err
		}
	}
	if next := split.WithWaiting(auto, due, c.NowMS); next != auto {
		if due.IsAnnouncement {
			s.Logger.Warn("shards will be split for added nodes", "plan", due.Obstacle)
		}
		return s.Observer.Plane.PutAutoSplit(ctx, next)
	}
	return nil
}

// measure asks one healthy replica of each shard for its size, the local one if possible.
func (s *Starter) measure(ctx context.Context, c *split.Cluster) map[uint32]split.Size {
	reporter, ids := s.Observer.Reporter, c.Map.Shards()
	reports := shard.All(ctx, ids, func(ctx context.Context, id uint32) *split.Report {
		stores := c.Stores(id)
		if i := slices.Index(stores, reporter.Local.Store); i > 0 {
			stores[0], stores[i] = stores[i], stores[0]
		}
		for _, store := range stores {
			if report, err := reporter.request(ctx, &clusterv1.ReportSplitRequest{Store: store, Shard: id}); err == nil && report.Healthy {
				return report
			}
		}
		return nil
	})
	sizes := map[uint32]split.Size{}
	for i, report := range reports {
		if report != nil {
			sizes[ids[i]] = split.Size{Jobs: report.PendingJobs, Bytes: report.JobBytes}
		}
	}
	return sizes
}

// start starts a due split, or returns what prevents it. The write fails if any split has begun or ended since c was read.
func (s *Starter) start(ctx context.Context, c *split.Cluster, auto control.AutoSplitRecord, due split.Due) (obstacle string, err error) {
	metas := readMetas(ctx, s.Viewer, c.Map.Shards())
	c = &split.Cluster{Record: c.Record, Map: c.Map}
	if err := s.Observer.complete(ctx, c, due.Shard, ""); err != nil {
		return "", err
	}
	if obstacle := c.Obstacle(due.Shard, metas); obstacle != "" {
		return fmt.Sprintf("%s; check again with 'carillon cluster split %d --dry-run'", obstacle, due.Shard), nil
	}
	r, err := split.Plan(c, metas, backend.SplitRequest{Shard: due.Shard, LoosenKeyLimits: auto.LoosenKeyLimits})
	if err != nil {
		return "", err
	}
	// The checks can take seconds, during which an operator may have changed the settings.
	if now, err := s.Auto.read(ctx); err != nil || now != auto {
		return "", err
	}
	if err := s.Observer.Plane.PutSplit(ctx, r); err != nil {
		return "", err
	}
	s.Logger.Info("splitting a shard automatically", "shard", due.Shard, "reason", due.Reason)
	return "", nil
}
