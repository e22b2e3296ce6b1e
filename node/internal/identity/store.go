// Package identity identifies the callers of a node, by API token, admin token, JWT or client certificate.
//
// A Store keeps an immutable snapshot of the cluster's access records, which are in the control plane, and changes them for
// AccessService. An Authenticator decides from that snapshot, so it keeps working while the control plane is unavailable. Package
// node creates both, and runs the Run methods of Store, AdminToken, Provider and Monitor. All other methods are safe for
// concurrent use.
package identity

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

const (
	// pollEvery is how often a node compares its revision with the control plane's, in case its watch has stalled. One failed check
	// and the next one together stay within the 5 seconds in which a revocation must take effect.
	pollEvery   = time.Second
	pollTimeout = 2 * time.Second
	// changeAttempts limits the retries of a change that conflicts with other nodes, and conflictPause their random delay.
	changeAttempts = 16
	conflictPause  = 20 * time.Millisecond
)

// Plane is the part of the control plane that a Store uses.
type Plane interface {
	control.AccessPlane
	Stores(ctx context.Context) ([]control.StoreRecord, error)
}

// ModeFile keeps a copy of the mode outside the control plane.
type ModeFile interface {
	// AuthMode returns nil if nothing has been saved.
	AuthMode() ([]byte, error)
	SaveAuthMode(record []byte) error
}

// Config holds the settings of a Store.
type Config struct {
	Plane    Plane
	ModeFile ModeFile
	// StoreUUID identifies this node among the founders of a new cluster.
	StoreUUID string
	// HasAdminToken makes a new cluster enforce authentication.
	HasAdminToken bool
	// MustEnforce makes Open fail unless the mode is enforce, and keeps this node enforcing afterwards.
	MustEnforce bool
	// OwnerToken, if set, identifies access.Owner, and makes this node enforce whatever the mode is.
	OwnerToken string
	// MaxStaleness is how long the records stay valid without the control plane. Zero means no limit.
	MaxStaleness time.Duration
	// WrappingKeys encrypt the stored signing key, and each of them can decrypt it. Without any, it is stored in the clear.
	// FormerKeys only decrypt it.
	WrappingKeys, FormerKeys [][]byte
	// WaitFor reports what Open is waiting for.
	WaitFor func(reason string)
	Logger  *slog.Logger
}

// Store holds this node's view of the access records. It implements backend.AccessStore.
type Store struct {
	cfg     Config
	current atomic.Pointer[view]
	isOpen  atomic.Bool
	created time.Time
	// confirmed is when the records were last known to be current. It is nil while they come from a copy.
	confirmed atomic.Pointer[time.Time]
	// changing is a semaphore that keeps this node's changes from conflicting with each other.
	changing chan struct{}
	// expiredUses has the expired tokens with which this node is still being called.
	expiredUses expiredUses

	// mu serializes the replacement of current, and guards savedMode, the content of the mode file.
	mu        sync.Mutex
	savedMode modeRecord
}

// view is a snapshot together with its decrypted signing key.
type view struct {
	*snapshot
	signingKey []byte
}

// Mode returns the mode that applies on this node.
func (s *Store) Mode() access.Mode {
	if s.cfg.MustEnforce || s.cfg.OwnerToken != "" {
		return access.Enforce
	}
	return s.current.Load().mode.Mode
}

// SigningKey implements the method of access.Authenticator.
func (s *Store) SigningKey() []byte { return s.current.Load().signingKey }

// Run follows the control plane until ctx ends.
func (s *Store) Run(ctx context.Context) error {
	recordsChanged := loop.NewSignal()
	recordsChanged.Notify() // the node may have taken long to start since Open
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return s.cfg.Plane.WatchAccess(ctx, recordsChanged.Notify) })
	group.Go(func() error { return s.followRecords(ctx, recordsChanged) })
	return group.Wait()
}

func (s *Store) followRecords(ctx context.Context, changed loop.Signal) error {
	// All nodes poll at the same moment, so that etcd wakes up once for them.
	poll := clock.Next(pollEvery)
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		case <-poll:
			poll = clock.Next(pollEvery) // before the check, so that one that times out is repeated at once
		}
		if _, err := s.refresh(ctx); err != nil {
			s.cfg.Logger.Debug("access records not refreshed; the last known ones apply", "error", err)
		}
	}
}

// refresh brings the snapshot up to date and returns it.
func (s *Store) refresh(ctx context.Context) (*snapshot, error) {
	began := time.Now()
	polling, cancel := context.WithTimeout(ctx, pollTimeout)
	revision, err := s.cfg.Plane.AccessRevision(polling)
	cancel()
	if err != nil {
		return nil, err
	}
	if v := s.current.Load(); v != nil && v.records.Revision >= revision {
		s.confirmed.Store(&began)
		return v.snapshot, nil
	}
	records, err := s.cfg.Plane.ReadAccess(ctx)
	if err != nil {
		return nil, err
	}
	installed := s.install(records)
	s.confirmed.Store(&began)
	return installed, nil
}

// install makes records the current snapshot unless that is newer, and returns the current one.
func (s *Store) install(records control.AccessRecords) *snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.current.Load()
	if before != nil && before.records.Revision >= records.Revision {
		return before.snapshot
	}
	last := new(snapshot)
	if before != nil {
		last = before.snapshot
	}
	next, err := last.next(records)
	if err != nil {
		s.cfg.Logger.Error("cannot read an access record", "error", err)
	}
	v := &view{snapshot: next, signingKey: s.openSigningKey(next)}
	if before != nil && v.signingKey == nil {
		v.signingKey = before.signingKey // another node has wrapped it under a newer cluster secret
	}
	s.current.Store(v)
	if before != nil && before.mode.Mode != next.mode.Mode {
		s.logMode(next.mode.Mode)
	}
	if next.mode.Version > s.savedMode.Version {
		if err := s.cfg.ModeFile.SaveAuthMode(encode(next.mode)); err != nil {
			s.cfg.Logger.Error("cannot save the authentication mode in the data directory", "error", err)
		} else {
			s.savedMode = next.mode
		}
	}
	return next
}

func (s *Store) logMode(mode access.Mode) {
	if s.cfg.MustEnforce && mode != access.Enforce {
		s.cfg.Logger.Warn("the cluster's authentication mode was lowered; this node keeps enforcing because other machines can reach it, "+
			"and will not start again without --insecure until the mode is enforce", "mode", mode.String())
		return
	}
	s.cfg.Logger.Info("the authentication mode has changed", "mode", mode.String())
}

// values are the records that a change writes. A nil value deletes its record.
type values = map[string][]byte

// change writes the records that plan derives from the current ones, and installs the result. It calls plan again after a conflict.
// It also keeps old binaries out of the cluster exactly while the mode is not off.
func (s *Store) change(ctx context.Context, plan func(*snapshot) (values, error)) error {
	select {
	case s.changing <- struct{}{}:
		defer func() { <-s.changing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for range changeAttempts {
		if err := s.tryChange(ctx, plan); !errors.Is(err, control.ErrAccessChanged) {
			return err
		}
		if err := loop.Sleep(ctx, rand.N(conflictPause)); err != nil {
			return err
		}
	}
	return fmt.Errorf("%w: %w", control.ErrUnavailable, control.ErrAccessChanged)
}

func (s *Store) tryChange(ctx context.Context, plan func(*snapshot) (values, error)) error {
	before, err := s.refresh(ctx)
	if err != nil {
		return err
	}
	changed, err := plan(before)
	if err != nil {
		return err
	}
	after := control.AccessRecords{Values: maps.Clone(before.records.Values), Fenced: true}
	for key, value := range changed {
		if after.Values[key] = value; value == nil {
			delete(after.Values, key)
		}
	}
	if len(changed) == 0 && before.records.Fenced {
		return nil
	}
	after.Revision, err = s.cfg.Plane.ChangeAccess(ctx, control.AccessChange{Revision: before.records.Revision, Values: changed})
	if err == nil {
		s.install(after)
	}
	return err
}
