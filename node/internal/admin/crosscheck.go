package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// settingsComparisons is how many comparisons in a row, crossCheckPause apart, must find the same outdated setting in a shard.
	// A change that is on its way arrives within a second or two.
	settingsComparisons = 30
	crossCheckPause     = time.Second
	// crossCheckAttempts limits the attempts of a read that fails, and crossCheckTimeout the duration of each.
	crossCheckAttempts = 3
	crossCheckTimeout  = 10 * time.Second
)

// SettingsLister reads the settings in the control plane.
type SettingsLister interface {
	ListSettings(ctx context.Context, kind control.SettingKind) ([]control.Setting, error)
}

// CrossChecker checks the rules that no replica can check alone. Shards and the control plane cannot be read at one instant, so it
// reports only what a change in progress cannot explain. It is safe for concurrent use.
type CrossChecker struct {
	Plane  SettingsLister
	Viewer shard.Viewer
	Map    *shard.LiveMap
}

// settingsByName holds settings by the key of their row in a shard.
type settingsByName map[string]control.Setting

// Check compares a shard's settings with the control plane's, and sums the permits of the limits that the shard coordinates. If it
// returns an error, the violations are those that it has found so far.
func (c *CrossChecker) Check(ctx context.Context, id uint32) ([]check.Violation, error) {
	desired, violations, err := c.checkSettings(ctx, id)
	if err != nil {
		return nil, err
	}
	exceeded, err := shard.WithMap(c.Map, func(m *shard.Map) ([]check.Violation, error) {
		return c.checkPermits(ctx, m.Shards(), limitsCoordinatedBy(m, id, desired))
	})
	return append(violations, exceeded...), err
}

// checkSettings returns the control plane's settings, and a violation for each that differs in the shard and stays unchanged there.
func (c *CrossChecker) checkSettings(ctx context.Context, shard uint32) (desired settingsByName, violations []check.Violation, err error) {
	var stuck settingsByName // the shard's values; a zero Setting is one that it lacks
	for round := range settingsComparisons {
		if round > 0 {
			if err := loop.Sleep(ctx, crossCheckPause); err != nil {
				return nil, nil, err
			}
		}
		applied, floor, err := c.appliedSettings(ctx, shard)
		if err != nil {
			return nil, nil, err
		}
		if desired, err = c.desiredSettings(ctx); err != nil {
			return nil, nil, err
		}
		if round == 0 {
			stuck = maps.Clone(applied)
			for key := range desired {
				stuck[key] = applied[key]
			}
		}
		maps.DeleteFunc(stuck, func(key string, first control.Setting) bool {
			// Shards remove a tombstone before the control plane does.
			isForgotten := applied[key].Kind() == 0 && desired[key].Deleted() && desired[key].Version() <= floor
			return isForgotten || sameSetting(applied[key], desired[key]) || !sameSetting(applied[key], first)
		})
		if len(stuck) == 0 {
			break
		}
	}
	for _, key := range slices.Sorted(maps.Keys(stuck)) {
		violations = append(violations, check.Violation{Rule: check.RuleSettings, Key: []byte(key), Detail: describeDifference(stuck[key], desired[key])})
	}
	return desired, violations, nil
}

func describeDifference(applied, desired control.Setting) string {
	switch {
	case applied.Kind() == 0:
		return fmt.Sprintf("the shard lacks the settings of %s %q", desired.Kind(), desired.Name())
	case desired.Kind() == 0:
		return fmt.Sprintf("the control plane lacks the settings of %s %q", applied.Kind(), applied.Name())
	case applied.Version() == desired.Version():
		return fmt.Sprintf("version %d of %s %q differs between the shard and the control plane", applied.Version(), applied.Kind(), applied.Name())
	default:
		return fmt.Sprintf("the shard has version %d of %s %q, but the control plane has version %d",
			applied.Version(), applied.Kind(), applied.Name(), desired.Version())
	}
}

func sameSetting(a, b control.Setting) bool {
	return proto.Equal(a.Queue, b.Queue) && proto.Equal(a.Tenant, b.Tenant) && proto.Equal(a.Rule, b.Rule)
}

// add takes ownership of one. It drops the mark that each shard sets in its own row when a timed pause has ended.
func (s settingsByName) add(one control.Setting) {
	if pause := cmp.Or(one.Queue.GetPause(), one.Tenant.GetPause(), one.Rule.GetPause()); pause != nil {
		pause.Over = false
	}
	switch one.Kind() {
	case control.Queue:
		s[string(keys.Queue(one.Name()))] = one
	case control.Tenant:
		s[string(keys.Tenant(one.Name()))] = one
	case control.PauseRule:
		s[string(keys.PauseRule(one.Name()))] = one
	}
}

func (c *CrossChecker) appliedSettings(ctx context.Context, shard uint32) (applied settingsByName, floor uint64, err error) {
	err = c.view(ctx, shard, func(r rows.Reader) {
		applied, floor = settingsByName{}, rows.ReadMeta(r).GetSettingsFloor()
		settings.ScanQueues(r, func(q *storagev1.QueueSettings) { applied.add(control.Setting{Queue: q}) })
		settings.ScanTenants(r, func(t *storagev1.TenantSettings) { applied.add(control.Setting{Tenant: t}) })
		settings.ScanPauseRules(r, func(rule *storagev1.PauseRule) { applied.add(control.Setting{Rule: rule}) })
	})
	return applied, floor, err
}

func (c *CrossChecker) desiredSettings(ctx context.Context) (settingsByName, error) {
	desired := settingsByName{}
	for _, kind := range control.SettingKinds {
		err := retryRead(ctx, func(ctx context.Context) error {
			list, err := c.Plane.ListSettings(ctx, kind)
			for _, one := range list {
				desired.add(one)
			}
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("read the control plane's settings: %w", err)
		}
	}
	return desired, nil
}

// limitName identifies the limits of a queue or tenant.
type limitName struct {
	of   storagev1.LimitOf
	name string
}

// limitsCoordinatedBy returns the cluster-wide limits whose permits a shard distributes.
func limitsCoordinatedBy(m *shard.Map, id uint32, all settingsByName) map[limitName]*storagev1.Limits {
	limits := map[limitName]*storagev1.Limits{}
	for _, one := range all {
		n, l := limitName{storagev1.LimitOf_LIMIT_OF_QUEUE, one.Name()}, settings.QueueLimits(one.Queue)
		if one.Kind() == control.Tenant {
			n.of, l = storagev1.LimitOf_LIMIT_OF_TENANT, settings.TenantLimits(one.Tenant)
		}
		if (l.GetConcurrency() > 0 || l.GetRate() != nil) && m.ShardOf(n.of.String(), n.name) == id {
			limits[n] = l
		}
	}
	return limits
}

// heldPermits are the shards' permits for the current generation of some limits.
type heldPermits map[limitName]map[uint32]*storagev1.Permits

// checkPermits reports the limits whose permits sum to more than they allow. A permit that moves between two shards can be seen in
// both. So an excess is confirmed by reading every shard again: the grants that are unchanged were all held at the same time, between
// the two readings.
func (c *CrossChecker) checkPermits(ctx context.Context, ids []uint32, limits map[limitName]*storagev1.Limits) ([]check.Violation, error) {
	if len(limits) == 0 {
		return nil, nil
	}
	first, err := c.readPermits(ctx, ids, limits)
	if err != nil || len(first.excesses(limits)) == 0 {
		return nil, err
	}
	second, err := c.readPermits(ctx, ids, limits)
	if err != nil {
		return nil, err
	}
	for n, shards := range first {
		maps.DeleteFunc(shards, func(shard uint32, p *storagev1.Permits) bool { return second[n][shard].GetVersion() != p.Version })
	}
	return first.excesses(limits), nil
}

func (c *CrossChecker) readPermits(ctx context.Context, ids []uint32, limits map[limitName]*storagev1.Limits) (heldPermits, error) {
	held := heldPermits{}
	for n := range limits {
		held[n] = map[uint32]*storagev1.Permits{}
	}
	return held, shard.Each(ctx, ids, 1, func(ctx context.Context, id uint32) error { // one at a time, because they share held
		return c.view(ctx, id, func(r rows.Reader) {
			permits.Scan(r, func(p result.PermitRef) bool {
				if n := (limitName{p.Of, p.Name}); limits[n] != nil && limits[n].Era == p.Permits.Era {
					held[n][id] = p.Permits
				}
				return true
			})
		})
	})
}

// excesses returns a violation for each limit that the permits exceed, ordered by key.
func (h heldPermits) excesses(limits map[limitName]*storagev1.Limits) (violations []check.Violation) {
	for n, l := range limits {
		var concurrency, parts uint64
		for _, p := range h[n] {
			concurrency, parts = concurrency+uint64(p.Concurrency), parts+uint64(p.Parts)
		}
		kind, detail := control.Queue, ""
		if n.of == storagev1.LimitOf_LIMIT_OF_TENANT {
			kind = control.Tenant
		}
		switch {
		case l.Concurrency > 0 && concurrency > uint64(l.Concurrency):
			detail = fmt.Sprintf("the shards hold %d permits of %s %q, whose concurrency limit is %d", concurrency, kind, n.name, l.Concurrency)
		case l.Rate != nil && parts > uint64(permits.RateParts(l.Rate)):
			detail = fmt.Sprintf("the shards hold %d shares of the rate limit of %s %q, which has %d", parts, kind, n.name, permits.RateParts(l.Rate))
		default:
			continue
		}
		violations = append(violations, check.Violation{Rule: check.RulePermits, Key: keys.Grants(n.of, n.name), Detail: detail})
	}
	slices.SortFunc(violations, func(a, b check.Violation) int { return slices.Compare(a.Key, b.Key) })
	return violations
}

// view calls read, possibly several times, with the current rows of a shard.
func (c *CrossChecker) view(ctx context.Context, id uint32, read func(rows.Reader)) error {
	err := retryRead(ctx, func(ctx context.Context) error {
		return c.Viewer.View(ctx, id, false, func(r rows.Reader) error { return shard.CatchCorrupt(func() { read(r) }) })
	})
	if err != nil {
		return fmt.Errorf("read shard %d: %w", id, err)
	}
	return nil
}

func retryRead(ctx context.Context, read func(context.Context) error) error {
	for attempt := 1; ; attempt++ {
		within, cancel := context.WithTimeout(ctx, crossCheckTimeout)
		err := read(within)
		cancel()
		if err == nil || shard.IsRetired(err) || attempt == crossCheckAttempts || loop.Sleep(ctx, crossCheckPause) != nil {
			return err
		}
	}
}
