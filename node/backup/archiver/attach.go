package archiver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/objstore"
	"github.com/carillon-scheduler/carillon/control"
)

// recordTimeout limits how long an outage of the control plane delays a round of a node that has its history.
const recordTimeout = time.Second

// errWaiting means that the history has yet to be chosen. It is not a failure.
var errWaiting = errors.New("waiting for the controller to begin a history")

// attacher finds the cluster's history at this node's location. On the controller, it begins one if necessary.
type attacher struct {
	*shared
	started time.Time
	// unrecorded is a history that this node has begun, and has not yet recorded in the control plane.
	unrecorded *archive.History
}

// attach returns the history that the control plane's record names.
func (a *attacher) attach(ctx context.Context) (*archive.History, error) {
	current, reading := a.history.Load(), ctx
	if current != nil {
		var cancel context.CancelFunc
		reading, cancel = context.WithTimeout(ctx, recordTimeout)
		defer cancel()
	}
	target, err := control.GetArchiveTarget(reading, a.Plane)
	if current != nil && (err != nil || target.History == current.ID) {
		return current, nil
	} else if err != nil {
		return nil, err
	}
	a.history.Store(nil)
	a.ledger.follow(target.History)
	a.announce()
	h, err := a.open(ctx, target)
	if err != nil {
		return nil, err
	}
	a.unrecorded = nil
	a.ledger.follow(h.ID)
	a.history.Store(h)
	return h, nil
}

func (a *attacher) open(ctx context.Context, target control.ArchiveTarget) (*archive.History, error) {
	if target.History == "" && !a.IsController() {
		return nil, errWaiting
	}
	found, err := archive.OpenContinuous(ctx, a.location, a.Keys)
	switch {
	case errors.Is(err, archive.ErrNoArchive) && target.Location == objstore.Canonical(a.location):
		return nil, fmt.Errorf("%w; mount or share the volume again, or start a new archive by giving --archive-to another directory or prefix", err)
	case errors.Is(err, archive.ErrNoArchive):
		found = nil
	case err != nil:
		return nil, err
	}
	if found != nil && found.ID() == target.Archive {
		if h, err := found.History(ctx, target.History); !errors.Is(err, fs.ErrNotExist) {
			return h, err
		}
		if !a.IsController() {
			return nil, errWaiting
		}
	} else if err := a.mayMove(target); err != nil {
		return nil, err
	}
	return a.begin(ctx, target)
}

// mayMove returns nil if this node may take the cluster to another archive. One mistyped location must not do that, so it waits
// until no other node uses the recorded one.
func (a *attacher) mayMove(target control.ArchiveTarget) error {
	isInUse := slices.ContainsFunc(a.reports.valid(), func(r report) bool { return r.isAttached && r.history == target.History })
	switch {
	case target.History == "":
		return nil
	case isInUse || !a.IsController():
		return fmt.Errorf("its location %s differs from the cluster's, %s; give every node the same --archive-to", a.location, target.Location)
	case a.Clustered && time.Since(a.started) < reportTimeout(a.reportPeriod()):
		return errWaiting
	}
	return nil
}

// begin adds a history to the archive, which it creates if the location is empty, and records it for the other nodes.
func (a *attacher) begin(ctx context.Context, target control.ArchiveTarget) (*archive.History, error) {
	found, err := archive.InitContinuous(ctx, a.location, a.Keys)
	if err != nil {
		return nil, err
	}
	histories, _, err := found.Histories(ctx)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", found, err)
	}
	info := archive.HistoryInfo{ClusterID: a.ClusterID, ServerVersion: a.Version, StartMS: a.Local.Clock.Now()}
	if len(histories) > 0 {
		newest := histories[len(histories)-1]
		if found.ID() != target.Archive && !slices.ContainsFunc(histories, func(h *archive.History) bool { return h.ClusterID == a.ClusterID }) {
			return nil, fmt.Errorf("%s is the archive of another cluster, %s; give --archive-to a new directory or prefix", found, newest.ClusterID)
		}
		info.StartMS = max(info.StartMS, newest.StartMS+1000) // ids must ascend, even if a virtual clock has not moved
	}
	if a.unrecorded == nil || !slices.ContainsFunc(histories, func(h *archive.History) bool { return h.ID == a.unrecorded.ID }) {
		if a.unrecorded, err = found.BeginHistory(ctx, info); err != nil {
			return nil, fmt.Errorf("%s: %w", found, err)
		}
	}
	target.Archive, target.History, target.Location = found.ID(), a.unrecorded.ID, a.unrecorded.Location()
	if err := control.PutArchiveTarget(ctx, a.Plane, target); err != nil {
		return nil, err
	}
	a.Logger.Info("began a history in the archive", "location", target.Location, "history", target.History)
	return a.unrecorded, nil
}

// endHistory makes the controller begin a new history, with new bases, because h cannot be continued.
func (s *shared) endHistory(ctx context.Context, h *archive.History, reason string) error {
	target, err := control.GetArchiveTarget(ctx, s.Plane)
	if err == nil && target.History == h.ID {
		s.Logger.Warn("the cluster will begin a new history in the archive", "history", h.ID, "reason", reason)
		target.History = ""
		err = control.PutArchiveTarget(ctx, s.Plane, target)
	}
	if err == nil {
		s.history.CompareAndSwap(h, nil)
		s.wakeLog.Notify()
	}
	return err
}
