package failover

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/backup/export"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// copyEvery is the longest pause between two copies. copyPause is the shortest, which merges a burst of changes.
	copyEvery = 5 * time.Second
	copyPause = 250 * time.Millisecond
)

// CopiedPlane is the part of the control plane that a running Copier reads.
type CopiedPlane interface {
	ReadSnapshot(ctx context.Context, previous *control.Snapshot) (*control.Snapshot, error)
	WatchAccess(ctx context.Context, fn func()) error
	WatchStores(ctx context.Context, fn func()) error
	WatchShards(ctx context.Context, fn func(control.Shard)) error
}

// CopierConfig is what NewCopier needs. All fields are required, but Saved may be nil.
type CopierConfig struct {
	Engine store.Engine
	// Saved is the store's copy at the start.
	Saved *ControlCopy
	NowMS func() int64
	// Covered returns the covered times to save.
	Covered func() map[uint32]int64
	// Changed is called with the saved regions and then with each change, one at a time. It must not block or call the Copier.
	Changed func(control.Regions)
	// Fatal reports a failure of the store and does not return.
	Fatal  func(error)
	Logger *slog.Logger
}

// Copier holds this node's view of the regions record, and keeps the store's ControlCopy up to date while the cluster has regions.
type Copier struct {
	cfg CopierConfig
	due loop.Signal

	mu      sync.Mutex
	regions control.Regions
	// asOf is the revision at which regions was current. It starts at 0 even with a saved copy, because the control plane may have
	// been rebuilt since, with lower revisions.
	asOf  int64
	saved *ControlCopy
	// isFailing is set if the last attempt to read the control plane failed.
	isFailing bool
}

// NewCopier returns a Copier that starts with the saved regions.
func NewCopier(cfg CopierConfig) *Copier {
	c := &Copier{cfg: cfg, due: loop.NewSignal(), saved: cfg.Saved}
	if c.saved != nil {
		c.Learn(c.saved.Regions)
	}
	return c
}

// Regions returns the latest regions record that this node knows.
func (c *Copier) Regions() control.Regions {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.regions
}

// Copy returns the last saved copy, or nil if there is none. The caller must not modify it.
func (c *Copier) Copy() *ControlCopy {
	saved, _ := c.state()
	return saved
}

func (c *Copier) state() (saved *ControlCopy, isFailing bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.saved, c.isFailing
}

// Learn takes a regions record that was read from the control plane, unless a newer one is known.
func (c *Copier) Learn(r control.Regions) {
	if c.advance(r, r.Revision) {
		c.due.Notify()
	}
}

func (c *Copier) advance(r control.Regions, asOf int64) (isCurrent bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if asOf < c.asOf {
		return false
	}
	c.regions, c.asOf = r, asOf
	c.cfg.Changed(r)
	return true
}

// Run waits until the cluster has regions, and then saves copies until ctx ends. Changes of the regions, the access records, the
// stores and the placement are saved at once, because the next start may depend on them.
func (c *Copier) Run(ctx context.Context, plane CopiedPlane) error {
	for c.Regions().Home == "" && c.Copy() == nil {
		if !c.due.Wait(ctx) {
			return nil
		}
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return plane.WatchAccess(ctx, c.due.Notify) })
	group.Go(func() error { return plane.WatchStores(ctx, c.due.Notify) })
	group.Go(func() error { return plane.WatchShards(ctx, func(control.Shard) { c.due.Notify() }) })
	group.Go(func() error {
		for last := c.copyOnce(ctx, plane, nil); loop.Sleep(ctx, copyPause) == nil; last = c.copyOnce(ctx, plane, last) {
			select {
			case <-ctx.Done(): // the last round saves the covered times
			case <-c.due:
			case <-time.After(copyEvery - copyPause):
			}
		}
		return nil
	})
	return group.Wait()
}

// copyOnce saves a new copy. Without the control plane, it saves the last one with the latest regions and covered times. It returns
// the snapshot to pass to the next call.
func (c *Copier) copyOnce(ctx context.Context, plane CopiedPlane, last *control.Snapshot) *control.Snapshot {
	nowMS, before := c.cfg.NowMS(), c.Copy()
	snapshot, err := plane.ReadSnapshot(ctx, last)
	var next *ControlCopy
	if err == nil {
		next, err = copyOf(ctx, snapshot, nowMS)
	}
	if err == nil {
		c.advance(next.Regions, snapshot.Revision)
	} else {
		c.cfg.Logger.Debug("cannot copy the control plane; keeping the last copy", "error", err)
		if snapshot = last; before != nil {
			next = new(*before)
		}
	}
	var saveErr error
	switch regions := c.Regions(); {
	case regions.Home == "" && before != nil: // the control plane was rebuilt without regions
		next, saveErr = nil, DeleteCopy(c.cfg.Engine)
	case regions.Home == "":
		next = nil
	case next != nil:
		next.Regions, next.CoveredMS = regions, c.cfg.Covered()
		saveErr = saveCopy(c.cfg.Engine, next)
	}
	if saveErr != nil {
		c.cfg.Fatal(saveErr)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.saved, c.isFailing = next, err != nil
	return snapshot
}

// copyOf converts a snapshot that was requested at timeMS.
func copyOf(ctx context.Context, s *control.Snapshot, timeMS int64) (c *ControlCopy, err error) {
	c = &ControlCopy{copyTimes: copyTimes{TimeMS: timeMS, Revision: s.Revision}, Stores: s.Stores, Map: s.Map}
	if c.Regions, err = control.GetRegions(ctx, s); err != nil {
		return nil, err
	}
	if c.Archive, err = control.GetArchiveTarget(ctx, s); err != nil {
		return nil, err
	}
	if c.Records, err = (&export.Control{Plane: s}).Records(ctx); err != nil {
		return nil, err
	}
	access, err := s.ReadAccess(ctx)
	c.Access = access.Values
	return c, err
}
