package ready

import (
	"cmp"
	"fmt"
	"maps"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Settings holds a shard's stored settings for queues and tenants: pauses, limits, and the shares and weights that
// differ from the default.
type Settings struct {
	pausedQueues, pausedTenants map[string]bool
	// rules has the tenant of each pause rule that is in effect, by id, and ruleTenants has those tenants. The empty name stands for all.
	rules       map[string]string
	ruleTenants map[string]bool
	shares      map[string]fair.Shares
	weights     map[string]uint32
	limits      shares.Stored
}

// Changes holds the stored settings of the queues, tenants and pause rules that log entries have changed.
type Changes struct {
	Settings
	changed []result.SettingRef
	// limited names the limits that they can have.
	limited []shares.Name
}

// settingsReader decodes rows of settings. It keeps the first error.
type settingsReader struct {
	loaded Settings
	limits map[shares.Name]*storagev1.Limits
	err    error
}

func newSettingsReader() *settingsReader {
	return &settingsReader{limits: map[shares.Name]*storagev1.Limits{}, loaded: Settings{
		pausedQueues: map[string]bool{}, pausedTenants: map[string]bool{}, rules: map[string]string{}, ruleTenants: map[string]bool{},
		shares: map[string]fair.Shares{}, weights: map[string]uint32{},
	}}
}

func (r *settingsReader) add(key, value []byte) {
	row, ok := settings.Decode(key, value)
	switch q, t := row.Queue, row.Tenant; {
	case !ok:
		r.err = cmp.Or(r.err, fmt.Errorf("malformed row %q", key))
	case q != nil:
		if settings.QueuePaused(q) {
			r.loaded.pausedQueues[q.Name] = true
		}
		if shares, ok := fair.SharesFrom(q.Shares); ok && !q.Deleted {
			r.loaded.shares[q.Name] = shares
		}
		if l := settings.QueueLimits(q); l != nil {
			r.limits[shares.Queue(q.Name)] = l
		}
	case t != nil:
		if settings.TenantPaused(t) {
			r.loaded.pausedTenants[t.Name] = true
		}
		if t.Weight > 1 && !t.Deleted {
			r.loaded.weights[t.Name] = t.Weight
		}
		if l := settings.TenantLimits(t); l != nil {
			r.limits[shares.Tenant(t.Name)] = l
		}
	case settings.RulePauses(row.Rule):
		r.loaded.rules[row.Rule.Id], r.loaded.ruleTenants[row.Rule.Tenant] = row.Rule.Tenant, true
	}
}

// ReadSettings reads all of a shard's settings.
func ReadSettings(stored rows.Reader) (Settings, error) {
	r := newSettingsReader()
	rows.ScanKind(stored, keys.KindSettings, func(key, value []byte) bool {
		r.add(key, value)
		return true
	})
	r.loaded.limits = shares.Read(stored, r.limits)
	return r.loaded, r.err
}

// ReadChanges reads the settings that have changed, and no others.
func ReadChanges(stored rows.Reader, changed []result.SettingRef) (Changes, error) {
	r := newSettingsReader()
	var limited []shares.Name
	for _, ref := range changed {
		key := keys.Settings(ref.Scope, ref.Name)
		if value, ok := stored.Get(key); ok {
			r.add(key, value)
		}
		switch ref.Scope {
		case keys.ScopeQueue:
			limited = append(limited, shares.Queue(ref.Name))
		case keys.ScopeTenant:
			limited = append(limited, shares.Tenant(ref.Name))
		}
	}
	r.loaded.limits = shares.ReadSome(stored, limited, r.limits)
	return Changes{r.loaded, changed, limited}, r.err
}

// IsRestricted reports whether a tenant is paused or has a limit.
func (sh *Shard) IsRestricted(tenant string) bool {
	return sh.settings.pausedTenants[tenant] || sh.permits.Limits(shares.Tenant(tenant)) != nil
}

func (sh *Shard) hasSettings() bool { return sh.settings.weights != nil }

// SetSettings applies all of a shard's settings.
func (ix *Index) SetSettings(sh *Shard, loaded Settings) {
	before, hadLimits := sh.settings, sh.permits.HasLimits()
	sh.settings = loaded
	sh.permits.Load(loaded.limits)
	ix.adoptWeights(sh)
	tenants := !maps.Equal(before.pausedTenants, loaded.pausedTenants)
	if tenants || !maps.Equal(before.pausedQueues, loaded.pausedQueues) || !maps.Equal(before.rules, loaded.rules) {
		sh.applyPauses(tenants)
	}
	if hadLimits || sh.permits.HasLimits() {
		ix.Limiter.recheckLimits(sh)
	}
}

// ChangeSettings applies changes to the settings of a shard that has had SetSettings. It changes the maps in place, which is safe because
// the scans that read them without the lock run on the caller's goroutine.
func (ix *Index) ChangeSettings(sh *Shard, c Changes) {
	s := &sh.settings
	var queues, tenants, rules, weights bool
	for _, ref := range c.changed {
		switch ref.Scope {
		case keys.ScopeQueue:
			queues = copyEntry(s.pausedQueues, c.pausedQueues, ref.Name) || queues
			weights = copyEntry(s.shares, c.shares, ref.Name) || weights
		case keys.ScopeTenant:
			tenants = copyEntry(s.pausedTenants, c.pausedTenants, ref.Name) || tenants
			weights = copyEntry(s.weights, c.weights, ref.Name) || weights
		case keys.ScopeRule:
			rules = copyEntry(s.rules, c.rules, ref.Name) || rules
		}
	}
	limits := sh.permits.LoadSome(c.limited, c.limits)
	if weights {
		ix.shares, ix.weights, ix.weighedBy = s.shares, s.weights, sh
		ix.weighAll()
	}
	if rules {
		clear(s.ruleTenants)
		for _, tenant := range s.rules {
			s.ruleTenants[tenant] = true
		}
	}
	if queues || tenants || rules {
		sh.applyPauses(tenants)
	}
	if limits {
		ix.Limiter.recheckLimits(sh)
	}
}

// copyEntry gives a name the entry that it has in from, or none, and reports whether that is a change.
func copyEntry[V comparable](to, from map[string]V, name string) (changed bool) {
	old, had := to[name]
	value, has := from[name]
	if has {
		to[name] = value
	} else {
		delete(to, name)
	}
	return has != had || value != old
}

// adoptWeights makes a shard's shares and weights those of the node. Every shard receives the same values, so any shard will do.
func (ix *Index) adoptWeights(sh *Shard) {
	isSame := maps.Equal(ix.shares, sh.settings.shares) && maps.Equal(ix.weights, sh.settings.weights)
	ix.shares, ix.weights, ix.weighedBy = sh.settings.shares, sh.settings.weights, sh
	if !isSame {
		ix.weighAll()
	}
}

func (ix *Index) weighAll() {
	for _, q := range ix.queues {
		ix.weigh(q)
	}
}

// applyPauses is called after a shard's pauses have changed. Paused queues and tenants leave memory, and resumed ones are reloaded.
func (sh *Shard) applyPauses(haveTenantsChanged bool) {
	sh.firePaused()
	for _, sq := range sh.inOrder() {
		isPaused := sh.settings.pausedQueues[sq.queue.name]
		if isPaused == sq.paused && !haveTenantsChanged {
			continue
		}
		sq.paused = isPaused
		for lvl := range sq.allLevels {
			lvl.reset()
		}
	}
}
