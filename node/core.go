package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
)

// core has what every part of a serving node may use, and collects the goroutines and metrics of those parts.
type core struct {
	local   *hosted.Shards
	plane   control.Plane
	alarms  *alarm.Board
	metrics *observe.Metrics
	clock   admin.ClockKeeper
	work    *admin.ClockWork
	// stopping is closed when the node begins to stop.
	stopping <-chan struct{}

	loops      []namedLoop
	collectors []prometheus.Collector
}

// namedLoop is a goroutine of a serving node. It runs until its context ends, and an error stops the node.
type namedLoop struct {
	name string
	run  func(context.Context) error
}

// newCore creates the clock and the alarms.
func (n *Node) newCore(plane control.Plane, lastStampMS int64, stopping <-chan struct{}) (*core, error) {
	c := &core{
		local: n.local, plane: plane, metrics: observe.NewMetrics(), work: &admin.ClockWork{Local: n.local},
		stopping: stopping,
	}
	var err error
	if c.clock, err = n.newClock(c, lastStampMS); err != nil {
		return nil, err
	}
	c.alarms = alarm.NewBoard(n.logger, n.local.Clock.Now)
	n.local.CorruptRows = alarm.NewCorruptRows(c.alarms)
	c.addLoop("corrupt rows", n.local.CorruptRows.Run)
	return c, nil
}

// addLoop registers a goroutine, which serve starts.
func (c *core) addLoop(name string, run func(context.Context) error) {
	c.loops = append(c.loops, namedLoop{name, run})
}

// addMetrics registers collectors for the metrics page.
func (c *core) addMetrics(collectors ...prometheus.Collector) {
	c.collectors = append(c.collectors, collectors...)
}

// writeOnce repeats a write to the control plane in the background until it succeeds. An outage there has its own alarm.
func (c *core) writeOnce(name string, write func(context.Context) error) {
	c.addLoop(name, func(ctx context.Context) error {
		for write(ctx) != nil {
			if loop.Sleep(ctx, time.Second) != nil {
				break
			}
		}
		return nil
	})
}

// newClock gives the node its machine's clock with a guard, or a virtual clock.
func (n *Node) newClock(c *core, lastStampMS int64) (admin.ClockKeeper, error) {
	if n.cfg.virtual() {
		level := slog.LevelWarn
		if n.cfg.InMemory {
			level = slog.LevelInfo // nobody mistakes it for a production server
		}
		return admin.NewVirtualClock(c.work, n.cfg.VirtualClock, lastStampMS, c.stopping, n.logger, level), nil
	}
	cfg := clock.Config{
		StepLimit: n.cfg.ClockStepLimit, Hold: n.cfg.ClockHold, Sources: n.cfg.ClockSources, Logger: n.logger, Changed: c.clockChanged,
	}
	if n.cfg.clustered() {
		cfg.Peers = n.peers.ClockOffsets
	}
	guard, err := clock.New(cfg, lastStampMS)
	if err != nil {
		return nil, err
	}
	n.local.Clock = guard
	c.addLoop("clock guard", guard.Run)
	return admin.SystemClock{Guard: guard}, nil
}

// clockChanged is called by the guard's Run method when it starts or stops trusting the clock.
func (c *core) clockChanged() {
	c.alarms.Set("clock", !c.local.Clock.MayFire(), c.local.Clock.State().String())
	c.local.Dispatcher.ClockChanged()
}
