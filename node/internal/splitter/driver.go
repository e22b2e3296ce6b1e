package splitter

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/split"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// The pause between two steps doubles from minPause to maxPause within each phase, so that a small shard splits at once and a large
	// one costs little.
	minPause = 10 * time.Millisecond
	maxPause = time.Second
	// maxGap is the longest time without an observation that the coordinator's timeouts may include. After that it starts afresh.
	maxGap = 30 * time.Second
	// idleEvery is how often the local replicas are checked for a split that the control plane has lost.
	idleEvery = 5 * time.Second
)

// Driver carries out the steps of a split.Coordinator while this node is the controller. All exported fields are required.
type Driver struct {
	Observer     *Observer
	Follower     *Follower
	Local        *hosted.Shards
	Proposer     shard.Proposer
	Hold         *split.Hold
	IsController func() bool
	Logger       *slog.Logger

	coordinator split.Coordinator
	pause       time.Duration
	// observed is when the coordinator last had an observation.
	observed time.Time
}

// Run coordinates splits until ctx ends. Without a split, it makes no requests.
func (d *Driver) Run(ctx context.Context) error {
	for {
		var next <-chan time.Time
		switch seen := d.Follower.seen.Load(); {
		case !split.NeedsStep(seen.Record, seen.Map, d.Local.Host.Status()):
			next, d.pause = time.After(clock.Until(idleEvery)), 0
		case !d.IsController():
			next = time.After(maxPause)
		default:
			logRetry(ctx, d.Logger, d.step(ctx))
			d.pause = min(max(2*d.pause, minPause), maxPause)
			next = time.After(d.pause)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-d.Follower.wakeDriver:
		case <-next:
		}
	}
}

func (d *Driver) step(ctx context.Context) error {
	if time.Since(d.observed) > maxGap {
		d.coordinator = split.Coordinator{}
	}
	o, err := d.observe(ctx)
	if err != nil {
		return err
	}
	d.observed = time.Now()
	switch action := d.coordinator.Step(o); {
	case action.Record != nil:
		r := *action.Record
		if err := d.Observer.Plane.PutSplit(ctx, r); err != nil {
			return err
		}
		if r.Phase != o.Record.Phase {
			d.pause = 0
			d.Logger.Info("shard split", "shard", r.Parent, "heir", r.Heir, "other", r.Other, "phase", string(r.Phase), "message", r.Message)
		}
	case action.Command != nil:
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		result, err := d.Proposer.Do(ctx, o.Record.Parent, action.Command)
		if err != nil {
			return err
		}
		d.coordinator.Applied(action.Command, result)
	}
	return nil
}

func (d *Driver) observe(ctx context.Context) (*split.Observation, error) {
	// The replicas are read before the record, so that none can show a split that was planned afterwards.
	o := &split.Observation{LocalMap: d.Local.Map.Current(), LocalReplicas: d.Local.Host.Status()}
	c, err := d.Observer.read(ctx)
	if err != nil {
		return nil, err
	}
	if err := d.Observer.complete(ctx, c, c.Record.Parent, d.coordinator.VerificationID()); err != nil {
		return nil, err
	}
	o.Cluster = *c
	o.Held, err = d.Hold.IsHeld(ctx)
	return o, err
}

// logRetry reports the failure of a step, which the next step repeats.
func logRetry(ctx context.Context, logger *slog.Logger, err error) {
	switch {
	case err == nil || ctx.Err() != nil:
	case errors.Is(err, control.ErrUnavailable), errors.Is(err, control.ErrRecordChanged), errors.As(err, new(*shard.Unavailable)),
		errors.As(err, new(*control.GenError)):
		logger.Debug("a split is waiting", "error", err)
	default:
		logger.Warn("a step of a split failed and will be retried", "error", err)
	}
}
