package ready

import (
	"cmp"
	"maps"

	"github.com/carillon-scheduler/carillon/fsm/keys"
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
	// ruleTenants holds the tenants that have a pause rule. The empty name stands for all.
	ruleTenants map[string]bool
	shares      map[string]fair.Shares
	weights     map[string]uint32
	limits      shares.Stored
}

// ReadSettings reads a shard's settings.
func ReadSettings(rows rows.Reader) (Settings, error) {
	loaded := Settings{
		pausedQueues: map[string]bool{}, pausedTenants: map[string]bool{}, ruleTenants: map[string]bool{},
		shares: map[string]fair.Shares{}, weights: map[string]uint32{},
	}
	limits := map[shares.Name]*storagev1.Limits{}
	var err error
	scanSettings(rows, keys.Queue(""), func(value []byte) {
		var s storagev1.QueueSettings
		if err = cmp.Or(err, s.UnmarshalVT(value)); settings.QueuePaused(&s) {
			loaded.pausedQueues[s.Name] = true
		}
		if shares, ok := fair.SharesFrom(s.Shares); ok && !s.Deleted {
			loaded.shares[s.Name] = shares
		}
		if l := settings.QueueLimits(&s); l != nil {
			limits[shares.Queue(s.Name)] = l
		}
	})
	scanSettings(rows, keys.Tenant(""), func(value []byte) {
		var s storagev1.TenantSettings
		if err = cmp.Or(err, s.UnmarshalVT(value)); settings.TenantPaused(&s) {
			loaded.pausedTenants[s.Name] = true
		}
		if s.Weight > 1 && !s.Deleted {
			loaded.weights[s.Name] = s.Weight
		}
		if l := settings.TenantLimits(&s); l != nil {
			limits[shares.Tenant(s.Name)] = l
		}
	})
	scanSettings(rows, keys.PauseRule(""), func(value []byte) {
		var r storagev1.PauseRule
		if err = cmp.Or(err, r.UnmarshalVT(value)); !r.Deleted && !r.Pause.GetOver() {
			loaded.ruleTenants[r.Tenant] = true
		}
	})
	loaded.limits = shares.Read(rows, limits)
	return loaded, err
}

// IsRestricted reports whether a tenant is paused or has a limit.
func (sh *Shard) IsRestricted(tenant string) bool {
	return sh.settings.pausedTenants[tenant] || sh.permits.Limits(shares.Tenant(tenant)) != nil
}

// scanSettings calls fn for each settings row of one kind. unnamed is that kind's key for the empty name.
func scanSettings(rows rows.Reader, unnamed []byte, fn func(value []byte)) {
	prefix := unnamed[:len(unnamed)-1]
	rows.Scan(prefix, keys.PrefixEnd(prefix), func(_, value []byte) bool {
		fn(value)
		return true
	})
}

// SetSettings applies a shard's settings: paused queues and tenants leave memory, and resumed ones are reloaded. Shares
// and weights are node-wide. Every shard receives the same values, so those loaded last are used.
func (ix *Index) SetSettings(sh *Shard, loaded Settings) {
	before, hadLimits := sh.settings, sh.permits.HasLimits()
	sh.settings = loaded
	sh.permits.Load(loaded.limits)
	if !maps.Equal(ix.shares, loaded.shares) || !maps.Equal(ix.weights, loaded.weights) {
		ix.shares, ix.weights = loaded.shares, loaded.weights
		for _, q := range ix.queues {
			ix.weigh(q)
		}
	}
	tenants := !maps.Equal(before.pausedTenants, loaded.pausedTenants)
	if tenants || !maps.Equal(before.pausedQueues, loaded.pausedQueues) || !maps.Equal(before.ruleTenants, loaded.ruleTenants) {
		sh.firePaused()
	}
	for _, sq := range sh.inOrder() {
		name := sq.queue.name
		queue := loaded.pausedQueues[name] != sq.paused
		sq.paused = loaded.pausedQueues[name]
		if !tenants && !queue {
			continue
		}
		for lvl := range sq.allLevels {
			lvl.reset()
		}
	}
	if hadLimits || sh.permits.HasLimits() {
		ix.Limiter.recheckLimits(sh)
	}
}
