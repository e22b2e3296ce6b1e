// Package maintenance has the background work of a shard's leader: it copies settings from the control plane into the shards, runs
// bulk operations, deletes tenants, distributes the permits of limits, removes expired rows, and raises the state machine's level.
//
// Each job is a type with a Run method, which package node runs in a goroutine. Their other methods are safe for concurrent use, and
// those that the replica loop calls do not block. All progress is stored in the shards, so a new leader continues where the old one stopped.
package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// settingsRetry is the delay before a failed update of the shards' settings is retried.
const settingsRetry = time.Second

// settingsBatch is how many settings are proposed to a shard at once.
const settingsBatch = 200

// Settings copies queue settings, tenant settings and pause rules from the control plane, which is their source of truth, into
// the logs of the shards. It implements backend.QueueStore and backend.PauseStore. A write is proposed to every shard at once. In
// addition, Run checks that the shards that this node leads have each setting that changes in the control plane. It compares all settings
// only after a takeover or a failure.
type Settings struct {
	// KeyLimits follows the control plane while Run is running.
	KeyLimits KeyLimits

	plane    control.Plane
	shards   *shard.LiveMap
	doAll    func(ctx context.Context, cmds []shard.Command) []shard.Outcome
	view     shardViewer
	now      func() int64
	logger   *slog.Logger
	failures *Failures

	wake loop.Signal
	mu   sync.Mutex
	// led has the shards that this node leads, and behind those of them that may lack any setting. Other shards are updated by their
	// own leaders. Both are guarded by mu.
	led, behind map[uint32]bool
	// newlyLed, also guarded by mu, are the shards that restoreFromNewlyLed has yet to read.
	newlyLed []uint32
	// changed, also guarded by mu, has the settings that the watch has reported since the last update of the shards.
	changed map[settingName]control.Setting
}

// NewSettings returns the settings of the cluster whose control plane is plane.
func NewSettings(plane control.Plane, local *hosted.Shards, proposer shard.Proposer, failures *Failures, logger *slog.Logger) *Settings {
	return &Settings{
		plane: plane, shards: local.Map, doAll: proposer.DoAll, view: local.Snapshot, now: local.Clock.Now, logger: logger,
		wake: loop.NewSignal(), led: map[uint32]bool{}, behind: map[uint32]bool{}, failures: failures,
	}
}

// Established records that this node now leads shard, and schedules an update of its settings.
func (s *Settings) Established(shard uint32) {
	s.mu.Lock()
	s.led[shard] = true
	if !slices.Contains(s.newlyLed, shard) {
		s.newlyLed = append(s.newlyLed, shard)
	}
	s.mu.Unlock()
	s.markStale([]uint32{shard})
}

// markStale schedules an update of those of the shards that this node leads.
func (s *Settings) markStale(shards []uint32) {
	s.mu.Lock()
	for _, shard := range shards {
		if s.led[shard] {
			s.behind[shard] = true
		}
	}
	s.mu.Unlock()
	s.wake.Notify()
}

// markChanged schedules a check that the shards that this node leads have a setting.
func (s *Settings) markChanged(one control.Setting) {
	s.mu.Lock()
	if s.changed == nil {
		s.changed = map[settingName]control.Setting{}
	}
	if one.Version() >= s.changed[nameOf(one)].Version() {
		s.changed[nameOf(one)] = one
	}
	s.mu.Unlock()
	s.wake.Notify()
}

func (s *Settings) leads(shard uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.led[shard]
}

// SteppedDown records that this node no longer leads shard.
func (s *Settings) SteppedDown(shard uint32) {
	s.mu.Lock()
	delete(s.led, shard)
	delete(s.behind, shard)
	s.mu.Unlock()
}

// Run keeps the shards up to date until parent ends. It fails only if the watch does, and a watch outlasts any outage of the
// control plane.
func (s *Settings) Run(parent context.Context) error {
	group, ctx := errgroup.WithContext(parent)
	group.Go(func() error {
		return s.plane.WatchSettings(ctx, func(one control.Setting) {
			s.KeyLimits.update(one.Queue)
			s.markChanged(one)
		})
	})
	group.Go(func() error {
		for s.wake.Wait(ctx) {
			if err := s.catchUp(ctx); err != nil {
				s.failures.report(ctx, workSettings, "could not copy the settings to every shard; will retry", "error", err)
				if loop.Sleep(ctx, settingsRetry) == nil {
					s.wake.Notify()
				}
			}
		}
		return nil
	})
	if err := group.Wait(); parent.Err() == nil {
		return fmt.Errorf("watch settings: %w", err)
	}
	return nil
}

// catchUp proposes the missing settings to the shards that this node leads, which may include children that its map lacks. A change
// during the call causes another.
func (s *Settings) catchUp(ctx context.Context) error {
	s.mu.Lock()
	stale, changed := slices.Sorted(maps.Keys(s.behind)), slices.SortedFunc(maps.Values(s.changed), compareSettings)
	current := slices.DeleteFunc(slices.Sorted(maps.Keys(s.led)), func(id uint32) bool { return s.behind[id] || len(changed) == 0 })
	clear(s.behind)
	s.changed = nil
	s.mu.Unlock()
	return errors.Join(s.updateStale(ctx, stale), s.updateEach(ctx, current, changed))
}

func compareSettings(a, b control.Setting) int {
	return cmp.Or(cmp.Compare(a.Kind(), b.Kind()), cmp.Compare(a.Name(), b.Name()))
}

// updateStale compares all settings with those of the shards.
func (s *Settings) updateStale(ctx context.Context, shards []uint32) error {
	if len(shards) == 0 {
		return nil
	}
	if err := s.restoreFromNewlyLed(ctx); err != nil {
		s.markStale(shards)
		return err
	}
	all, err := s.listAll(ctx)
	if err != nil {
		s.markStale(shards)
		return err
	}
	return s.updateEach(ctx, shards, all)
}

// updateEach updates the shards with some settings, and marks those as stale for which that fails.
func (s *Settings) updateEach(ctx context.Context, shards []uint32, some []control.Setting) error {
	var errs []error
	for _, id := range shards {
		if err := s.update(ctx, id, some); err != nil && !shard.IsRetired(err) { // children are updated when they are established
			s.markStale([]uint32{id})
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// listAll returns the settings of every kind, including tombstones.
func (s *Settings) listAll(ctx context.Context) (all []control.Setting, _ error) {
	for _, kind := range control.SettingKinds {
		list, err := s.plane.ListSettings(ctx, kind)
		if err != nil {
			return nil, err
		}
		all = append(all, list...)
	}
	return all, nil
}

// restoreFromNewlyLed checks that the control plane is not behind the shards that this node has begun to lead. A new leader has
// applied its whole log, so it knows every setting that is in effect in its shard.
func (s *Settings) restoreFromNewlyLed(ctx context.Context) error {
	s.mu.Lock()
	shards := s.newlyLed
	s.newlyLed = nil
	s.mu.Unlock()
	err := restoreSettings(ctx, s.plane, s.view, shards, s.logger)
	if err != nil {
		s.mu.Lock()
		s.newlyLed = slices.Compact(slices.Sorted(slices.Values(append(s.newlyLed, shards...))))
		s.mu.Unlock()
	}
	return err
}

// update proposes to a shard those settings that are newer than the shard's own.
func (s *Settings) update(ctx context.Context, shardID uint32, some []control.Setting) error {
	var cmds []shard.Command
	var floor uint64
	var belowFloor []control.Setting
	err := s.view(shardID, func(r rows.Reader) error {
		floor = rows.ReadMeta(r).GetSettingsFloor()
		for _, one := range some {
			switch applied := versionIn(r, one); {
			case !isMissing(one, applied, floor):
			case applied == 0 && one.Version() <= floor:
				belowFloor = append(belowFloor, one)
			default:
				cmds = append(cmds, shard.Command{Shard: shardID, Command: putCommand(one)})
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read settings of shard %d: %w", shardID, err)
	}
	for len(cmds) > 0 {
		part := cmds[:min(len(cmds), settingsBatch)]
		for _, o := range s.doAll(ctx, part) {
			if o.Err == nil && o.Result.Refusal != nil {
				o.Err = &shard.Refused{Refusal: o.Result.Refusal}
			}
			if o.Err != nil {
				return fmt.Errorf("put settings into shard %d: %w", shardID, o.Err)
			}
		}
		cmds = cmds[len(part):]
	}
	return s.reissue(ctx, belowFloor, floor)
}

// isMissing reports whether a shard still needs a setting, given the version that it has applied and its floor.
func isMissing(one control.Setting, applied, floor uint64) bool {
	isForgotten := one.Deleted() && applied == 0 && one.Version() <= floor
	return one.Version() > applied && !isForgotten
}

// reissue gives settings a version above a shard's floor, so that the shard accepts them when the watch reports the change. They
// were written while a recovered control plane lacked the floor.
func (s *Settings) reissue(ctx context.Context, settings []control.Setting, floor uint64) error {
	plane, ok := s.plane.(control.Restorer)
	if !ok {
		return nil
	}
	for _, one := range settings {
		isReissued, err := plane.ReissueSetting(ctx, one, floor)
		if err != nil {
			return err
		}
		if isReissued {
			s.logger.Warn("the control plane had a setting that the shards may have deleted; check that it should exist",
				"kind", one.Kind().String(), "name", one.Name())
		}
	}
	return nil
}

// versionIn returns the version of a setting that a shard has applied.
func versionIn(r rows.Reader, one control.Setting) uint64 {
	switch one.Kind() {
	case control.Queue:
		return settings.ReadQueue(r, one.Name()).GetVersion()
	case control.Tenant:
		return settings.ReadTenant(r, one.Name()).GetVersion()
	default:
		return settings.ReadPauseRule(r, one.Name()).GetVersion()
	}
}

func putCommand(one control.Setting) *storagev1.Command {
	return &storagev1.Command{
		PutQueue: one.Queue.CloneVT(), PutTenant: one.Tenant.CloneVT(), PutPauseRule: one.Rule.CloneVT(),
	}
}

// put stores a setting and returns when every shard has applied it. If some have not, it returns the stored setting together
// with a *backend.Lagging that lists them. Their leaders update them later.
func (s *Settings) put(ctx context.Context, one control.Setting, expected uint64) (control.Setting, error) {
	one.Stamp(s.now())
	stored, err := s.store(ctx, one, expected)
	if err != nil {
		return control.Setting{}, settingsError(err)
	}
	s.KeyLimits.update(stored.Queue)
	pending, _ := shard.WithMap(s.shards, func(m *shard.Map) ([]uint32, error) { return s.copyTo(ctx, m.Shards(), stored) })
	if len(pending) > 0 {
		s.markStale(pending)
		return stored, &backend.Lagging{Shards: pending}
	}
	return stored, nil
}

// copyTo proposes a stored setting to the shards, and returns those that may lack it. retired is the error of one that has been split.
func (s *Settings) copyTo(ctx context.Context, shards []uint32, stored control.Setting) (pending []uint32, retired error) {
	cmds := make([]shard.Command, len(shards))
	for i, shardID := range shards {
		cmds[i] = shard.Command{Shard: shardID, Command: putCommand(stored)}
	}
	for i, o := range s.doAll(ctx, cmds) {
		switch err := errorOf(o); {
		case shard.IsRetired(err):
			pending, retired = append(pending, shards[i]), err
		case err != nil:
			s.failures.report(ctx, workSettings, "could not copy a setting to a shard; its leader will retry",
				"name", stored.Name(), "shard", shards[i], "error", err)
			pending = append(pending, shards[i])
		}
	}
	return pending, retired
}

// store writes a setting to the control plane if its version there is expected. backend.AnyVersion replaces any version.
func (s *Settings) store(ctx context.Context, one control.Setting, expected uint64) (control.Setting, error) {
	for attempt := 0; ; attempt++ {
		want := expected
		if expected == backend.AnyVersion {
			current, ok, err := s.plane.GetSetting(ctx, one.Kind(), one.Name())
			if err != nil {
				return control.Setting{}, err
			}
			want = 0
			if ok && !current.Deleted() {
				want = current.Version()
			}
			if want == 0 && one.Deleted() {
				return control.Setting{}, &control.VersionError{Kind: one.Kind(), Name: one.Name(), Expected: expected}
			}
		}
		stored, err := s.plane.PutSetting(ctx, one, want)
		var version *control.VersionError
		if errors.As(err, &version) && expected == backend.AnyVersion && attempt < 10 {
			continue // a concurrent write changed the version
		}
		return stored, err
	}
}

// get returns a setting by name. A deleted setting is reported as not found.
func (s *Settings) get(ctx context.Context, kind control.SettingKind, name string) (control.Setting, error) {
	one, ok, err := s.plane.GetSetting(ctx, kind, name)
	if err != nil {
		return control.Setting{}, settingsError(err)
	}
	if !ok || one.Deleted() {
		return control.Setting{}, &shard.Refused{Refusal: &result.Refusal{
			Code: result.NotFound, Field: "name", Message: missing(kind, name),
		}}
	}
	return one, nil
}

func missing(kind control.SettingKind, name string) string {
	if kind == control.PauseRule {
		return fmt.Sprintf("no pause rule %q", name)
	}
	return fmt.Sprintf("%s %q has no settings of its own", kind, name)
}

func (s *Settings) list(ctx context.Context, kind control.SettingKind) ([]control.Setting, error) {
	all, err := s.plane.ListSettings(ctx, kind)
	if err != nil {
		return nil, settingsError(err)
	}
	return slices.DeleteFunc(all, control.Setting.Deleted), nil
}

// settingsError translates an error of the control plane into one of package shard.
func settingsError(err error) error {
	var version *control.VersionError
	switch {
	case errors.As(err, &version) && version.Expected == 0:
		return &shard.Refused{Refusal: &result.Refusal{
			Code: result.AlreadyExists, Field: "name", Version: version.Current,
			Message: fmt.Sprintf("%s %q exists at version %d", version.Kind, version.Name, version.Current),
		}}
	case errors.As(err, &version) && version.Current == 0:
		return &shard.Refused{Refusal: &result.Refusal{
			Code: result.NotFound, Field: "name", Message: fmt.Sprintf("%s %q does not exist", version.Kind, version.Name),
		}}
	case errors.As(err, &version):
		return &shard.Refused{Refusal: &result.Refusal{Code: result.Aborted, Version: version.Current, Message: err.Error()}}
	case errors.Is(err, control.ErrTooMany):
		return &shard.Overloaded{Reason: err.Error(), RetryAfter: time.Minute}
	case errors.Is(err, control.ErrUnavailable):
		return &shard.Unavailable{Reason: err.Error(), RetryAfter: time.Second, Ambiguous: true}
	default:
		return err
	}
}
