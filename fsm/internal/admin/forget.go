package admin

import (
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maxForgotten bounds the tombstones in one command. Each has up to three rows.
const maxForgotten = bound.MaxBatch / 4

// storedSetting is a queue's or tenant's settings or a pause rule. It may be a nil pointer.
type storedSetting interface {
	GetVersion() uint64
	GetDeleted() bool
	GetUpdatedMs() int64
}

// Forget removes tombstones, and the permits of the limits that they had. Running leases are unaffected, because a later limit
// counts them from their rows.
func (w *SettingsWriter) Forget(c *storagev1.ForgetSettings) result.Result {
	if len(c.Queues)+len(c.Tenants)+len(c.Rules) > maxForgotten {
		return result.Result{Refusal: result.Invalid("settings", "more than %d", maxForgotten)}
	}
	for _, q := range c.Queues {
		// Retried creates need the count of changes to find their receipts. See settings.ExactKeys.Redirect.
		if old := w.Settings.Queues[q.Name]; old.GetExactKeyChanges() == 0 && w.forget(keys.ScopeQueue, q.Name, q.Version, old) {
			w.forgetPermits(storagev1.LimitOf_LIMIT_OF_QUEUE, keys.ScopeQueue, q.Name)
		}
	}
	for _, t := range c.Tenants {
		if w.forget(keys.ScopeTenant, t.Name, t.Version, w.Settings.Tenants[t.Name]) {
			w.forgetPermits(storagev1.LimitOf_LIMIT_OF_TENANT, keys.ScopeTenant, t.Name)
		}
	}
	for _, r := range c.Rules {
		w.forget(keys.ScopeRule, r.Id, r.Version, w.Settings.Rules[r.Id])
	}
	return result.Result{}
}

// forget removes a row if it is the tombstone of that version, and reports whether it was.
func (w *SettingsWriter) forget(scope byte, name string, version uint64, old storedSetting) bool {
	if !old.GetDeleted() || old.GetVersion() != version {
		return false
	}
	meta := w.Tx.Meta
	meta.SettingsFloor, meta.SettingsForgottenMs = max(meta.SettingsFloor, version), max(meta.SettingsForgottenMs, old.GetUpdatedMs())
	w.Settings.Forget(scope, name)
	w.Tx.Delete(keys.Settings(scope, name))
	return true
}

// forgetPermits removes the permits of a limit, and makes the dispatcher drop its copy.
func (w *SettingsWriter) forgetPermits(of storagev1.LimitOf, scope byte, name string) {
	w.Permits.Forget(of, name)
	w.Tx.Effects.Settings = append(w.Tx.Effects.Settings, result.SettingRef{Scope: scope, Name: strings.Clone(name)})
}

// mayBeForgotten reports whether a removed tombstone may have superseded a version.
func (w *SettingsWriter) mayBeForgotten(version uint64) bool {
	return w.Tx.Meta.SettingsFloor > 0 && version <= w.Tx.Meta.SettingsFloor
}

// refuseForgotten returns the result of a put that the floor stops. A deletion succeeds, because there is nothing to delete.
func refuseForgotten(isDeletion bool) result.Result {
	if isDeletion {
		return result.Result{}
	}
	return result.Result{Refusal: result.Refuse(result.Moved, "the setting may have been deleted since this version")}
}
