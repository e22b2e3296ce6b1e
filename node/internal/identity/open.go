package identity

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

// openEvery is how often Open tries again while it waits for the control plane or for other founders.
const openEvery = 50 * time.Millisecond

// foundersTimeout is how long a new cluster waits for a founder that has died during its first start.
const foundersTimeout = time.Minute

// ErrNeedsAdminToken refuses a new cluster that other machines could reach without authentication.
var ErrNeedsAdminToken = errors.New("other machines can reach this node, which needs enforced authentication; " +
	"add --admin-token-file, listen on 127.0.0.1, or add --insecure if the network is trusted")

var errAwaitingFounders = errors.New("other founding nodes have not started yet")

// Open loads the access records of a registered store. It settles the mode of a new cluster, restores a mode that the control plane
// has lost, creates the signing key if there is none, and wraps it under this node's keys. It waits for the control plane until ctx ends.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	s, err := newStore(cfg)
	if err != nil {
		return nil, err
	}
	return s, s.FinishOpening(ctx)
}

// FinishOpening does the work of Open for a Store from OpenCopy, once the node has registered. Run may be running.
func (s *Store) FinishOpening(ctx context.Context) error {
	s.mu.Lock()
	lastKnown := s.savedMode
	s.mu.Unlock()
	for began := time.Now(); ; {
		err := s.settle(ctx, lastKnown, time.Since(began) > foundersTimeout)
		switch {
		case err == nil:
			err = s.checkMode()
			s.isOpen.Store(err == nil)
			return err
		case errors.Is(err, errAwaitingFounders):
			s.cfg.WaitFor("the other founding nodes, because one of them may have --admin-token-file")
		case errors.Is(err, control.ErrUnavailable):
			s.cfg.WaitFor("the control plane's access records")
		default:
			return err
		}
		if err := loop.Sleep(ctx, openEvery); err != nil {
			return err
		}
	}
}

// IsOpen reports whether Open or FinishOpening has succeeded. Until then the records may be those of an old copy.
func (s *Store) IsOpen() bool { return s.isOpen.Load() }

// OpenCopy is Open for a node that cannot reach the control plane. It uses a copy of the records until Run has read the current ones.
func OpenCopy(cfg Config, copied map[string][]byte) (*Store, error) {
	s, err := newStore(cfg)
	if err != nil {
		return nil, err
	}
	records := control.AccessRecords{Values: values{}}
	maps.Copy(records.Values, copied)
	if mode, _ := decodeMode(copied[modeKey]); s.savedMode.Version > mode.Version { // install reports any damage
		records.Values[modeKey] = encode(s.savedMode)
	}
	s.install(records)
	return s, s.checkMode()
}

func newStore(cfg Config) (*Store, error) {
	s := &Store{cfg: cfg, created: time.Now(), changing: make(chan struct{}, 1)}
	saved, err := cfg.ModeFile.AuthMode()
	if err != nil {
		return nil, fmt.Errorf("read the saved authentication mode: %w", err)
	}
	if s.savedMode, err = decodeMode(saved); err != nil {
		return nil, errors.New("the file auth-mode in the data directory is damaged; delete it, start the node, " +
			"and check the mode with: carillon auth mode")
	}
	return s, nil
}

// settle makes the changes of a start. It is safe to repeat.
func (s *Store) settle(ctx context.Context, lastKnown modeRecord, foundersLost bool) error {
	stores, err := s.cfg.Plane.Stores(ctx)
	if err != nil {
		return err
	}
	// A store that a rescue has removed will never start.
	canStart := func(uuid string) bool {
		return slices.ContainsFunc(stores, func(r control.StoreRecord) bool { return r.UUID == uuid && r.State != control.StoreGone })
	}
	if err := s.change(ctx, func(v *snapshot) (values, error) { return s.planMode(v, lastKnown, canStart, foundersLost) }); err != nil {
		return err
	}
	if v := s.current.Load(); v.has(control.FoundersKey) {
		if len(foundersOf(v.snapshot)) == 0 && s.cfg.MustEnforce {
			return ErrNeedsAdminToken
		}
		return errAwaitingFounders
	}
	return s.change(ctx, func(v *snapshot) (values, error) { return s.planSigningKey(v), nil })
}

// planMode returns the change that a start makes to the mode.
//
// A new cluster has a list of founders, and no node serves while the list exists. A node with an admin token replaces it with the
// mode enforce. A node without one removes itself, and deletes the list once it is empty, which leaves the mode off. A node that must
// enforce never deletes it, so that a later start with an admin token still finds a new cluster.
func (s *Store) planMode(v *snapshot, lastKnown modeRecord, canStart func(store string) bool, foundersLost bool) (values, error) {
	if lastKnown.Version > v.mode.Version {
		mode := max(lastKnown.Mode, v.mode.Mode)
		s.cfg.Logger.Warn("the control plane has lost changes to the access records; the authentication mode is restored from the data "+
			"directory; check the tokens and bindings", "mode", mode.String())
		return s.withMode(v, modeRecord{Mode: mode, Version: lastKnown.Version + 1}), nil
	}
	if !v.has(control.FoundersKey) {
		return nil, nil
	}
	if s.cfg.HasAdminToken {
		return s.withMode(v, modeRecord{Mode: access.Enforce, Version: v.mode.Version + 1}), nil
	}
	founders := foundersOf(v)
	others := slices.DeleteFunc(slices.Clone(founders), func(store string) bool { return store == s.cfg.StoreUUID || !canStart(store) })
	if foundersLost && len(others) > 0 {
		s.cfg.Logger.Warn("some founding nodes have not started; the cluster is formed without the admin token that they may have", "stores", others)
		others = nil
	}
	switch {
	case len(others) == 0 && !s.cfg.MustEnforce:
		return values{control.FoundersKey: nil}, nil
	case len(others) < len(founders):
		return values{control.FoundersKey: encode(others)}, nil
	}
	return nil, nil
}

// withMode returns the change that sets the mode. It includes the signing key, so that no node sees the mode without the key.
func (s *Store) withMode(v *snapshot, mode modeRecord) values {
	changed := values{modeKey: encode(mode), control.FoundersKey: nil}
	if !v.has(signingKeyKey) {
		changed[signingKeyKey] = s.sealSigningKey(newSigningKey())
	}
	return changed
}

func foundersOf(v *snapshot) (stores []string) {
	_ = json.Unmarshal(v.records.Values[control.FoundersKey], &stores) // a damaged list names no store to wait for
	return stores
}

// checkMode compares the cluster's mode with what this node's flags ask for.
func (s *Store) checkMode() error {
	mode := s.current.Load().mode.Mode
	switch {
	case mode == access.Enforce, s.cfg.OwnerToken != "":
	case s.cfg.MustEnforce:
		return fmt.Errorf("other machines can reach this node, which needs enforced authentication, but the cluster's mode is %s; "+
			"start with --insecure and --admin-token-file, run `carillon auth mode enforce`, and then remove --insecure", mode)
	case s.cfg.HasAdminToken:
		s.cfg.Logger.Warn("authentication is not enforced: --admin-token-file does not change the mode of an existing cluster; "+
			"to change it, run: carillon auth mode enforce", "mode", mode.String())
	}
	return nil
}
