// Package splitter runs shard splits on a node. Package node/split makes the decisions and describes the protocol; this package
// connects it to the control plane, the shards and the other nodes.
//
// Every node has a [Service] for operators, a [Reporter] that describes its replicas, and a [Follower] that applies the outcome of
// splits. A [Driver] and a [Starter] of automatic splits are active only on the controller. Package node runs each Run method on one
// goroutine, and the other methods are safe for concurrent use.
package splitter

import (
	"context"
	"errors"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/split"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Service implements backend.Splitter. It only writes records, so any node can serve it. All fields are required.
type Service struct {
	Observer *Observer
	Viewer   shard.Viewer
	Follower *Follower
	Auto     *AutoStore
}

// StartSplit plans a split, or returns the one that the shard already has.
func (s *Service) StartSplit(ctx context.Context, req backend.SplitRequest) (backend.Split, error) {
	return withRecord(ctx, s.Observer, func(c *split.Cluster) (backend.Split, error) {
		past, isRetired := c.Map.SplitOf(req.Shard)
		switch r := c.Record; {
		case r.Parent == req.Shard && (isRetired || r.IsOpen() && r.Phase != backend.SplitCancelling):
			return describe(r, c.Map), nil
		case isRetired:
			return describe(control.SplitRecord{Split: past, Phase: backend.SplitDone, CopiedPercent: 100}, c.Map), nil
		}
		return s.plan(ctx, c, req)
	})
}

func (s *Service) plan(ctx context.Context, c *split.Cluster, req backend.SplitRequest) (backend.Split, error) {
	metas := readMetas(ctx, s.Viewer, c.Map.Shards())
	if err := s.Observer.complete(ctx, c, req.Shard, ""); err != nil {
		return backend.Split{}, err
	}
	r, err := split.Plan(c, metas, req)
	switch {
	case err != nil:
		// The obstacle may be the very split that a concurrent request has started.
		if now, readErr := s.Observer.read(ctx); readErr == nil && now.Record.Split != c.Record.Split {
			err = control.ErrRecordChanged
		}
		return backend.Split{}, err
	case req.DryRun:
		r.Phase, r.StartedMS = backend.SplitPlanned, 0
	default:
		err = s.Observer.Plane.PutSplit(ctx, r)
	}
	planned := describe(r, c.Map)
	planned.LoosenedQueues = c.KeyLimited
	return planned, err
}

// readMetas returns the current metadata of the shards. That of an unavailable shard is nil.
func readMetas(ctx context.Context, viewer shard.Viewer, ids []uint32) map[uint32]*storagev1.Meta {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	all := shard.All(ctx, ids, func(ctx context.Context, id uint32) (meta *storagev1.Meta) {
		if viewer.View(ctx, id, false, func(r rows.Reader) error { meta = rows.ReadMeta(r); return nil }) != nil {
			return nil
		}
		return meta
	})
	metas := map[uint32]*storagev1.Meta{}
	for i, id := range ids {
		metas[id] = all[i]
	}
	return metas
}

// CancelSplit requests the end of a shard's split.
func (s *Service) CancelSplit(ctx context.Context, id uint32) (backend.Split, error) {
	return withRecord(ctx, s.Observer, func(c *split.Cluster) (backend.Split, error) {
		r, err := split.Cancel(c.Record, c.Map, id)
		if err == nil && r != c.Record {
			err = s.Observer.Plane.PutSplit(ctx, r)
		}
		return describe(r, c.Map), err
	})
}

// SplitStatus reads the running or last split from the control plane.
func (s *Service) SplitStatus(ctx context.Context) (backend.Split, error) {
	return withRecord(ctx, s.Observer, func(c *split.Cluster) (backend.Split, error) { return describe(c.Record, c.Map), nil })
}

// Last returns the running or last split as this node last saw it.
func (s *Service) Last() backend.Split {
	c := s.Follower.seen.Load()
	return describe(c.Record, c.Map)
}

// AutoSplit reads the state of automatic splits from the control plane.
func (s *Service) AutoSplit(ctx context.Context) (backend.AutoSplit, error) {
	return withRecord(ctx, s.Observer, func(*split.Cluster) (backend.AutoSplit, error) {
		r, err := s.Auto.read(ctx)
		return r.AutoSplit, err
	})
}

// UpdateAutoSplit changes the settings of automatic splits.
func (s *Service) UpdateAutoSplit(ctx context.Context, patch backend.AutoSplitPatch) (backend.AutoSplit, error) {
	return withRecord(ctx, s.Observer, func(c *split.Cluster) (backend.AutoSplit, error) {
		r, err := s.Auto.read(ctx)
		if err != nil {
			return backend.AutoSplit{}, err
		}
		next, err := split.Configure(r, patch, c.Record)
		if err != nil || next == r {
			return r.AutoSplit, err
		}
		if err = s.Observer.Plane.PutAutoSplit(ctx, next); err == nil {
			_, err = s.Auto.read(ctx) // so that this node's status shows the change at once
		}
		return next.AutoSplit, err
	})
}

// LastAutoSplit returns the state of automatic splits as this node last saw it, or nil.
func (s *Service) LastAutoSplit() *backend.AutoSplit {
	if r := s.Auto.last.Load(); r != nil {
		return new(r.AutoSplit)
	}
	return nil
}

// withRecord calls do with the current record and map, and again for as long as its write meets a concurrent one.
func withRecord[T any](ctx context.Context, o *Observer, do func(*split.Cluster) (T, error)) (T, error) {
	for {
		var result, none T
		c, err := o.read(ctx)
		if err == nil {
			result, err = do(c)
		}
		switch {
		case err == nil:
			return result, nil
		case errors.Is(err, control.ErrRecordChanged), errors.As(err, new(*control.GenError)):
		case errors.Is(err, control.ErrUnavailable), errors.Is(err, control.ErrNoMap):
			return none, &shard.Unavailable{Reason: err.Error(), RetryAfter: time.Second, Ambiguous: c != nil}
		default:
			return none, err
		}
	}
}

func describe(r control.SplitRecord, m *shard.Map) backend.Split {
	slots := m.SlotsOf(r.Parent)
	if len(slots) == 0 {
		return backend.Split{} // there has been no split
	}
	return backend.Split{
		Parent: r.Parent, Heir: r.Heir, Other: r.Other, FirstSlot: int(slots[0]), Pivot: int(r.Pivot), LastSlot: int(slots[len(slots)-1]),
		MapVersion: r.Version, Phase: r.Phase, Message: r.Message, CopiedPercent: r.CopiedPercent, Replicas: r.Replicas,
		Verified: r.Verified, Bytes: r.Bytes, StartedMS: r.StartedMS, EndedMS: r.EndedMS,
	}
}
