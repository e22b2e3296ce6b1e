// Package admin applies the commands that maintain a shard: they store settings and audit records,
// repair rows, and remove expired rows in bounded steps. Its parts belong to one fsm.Machine and are
// not safe for concurrent use.
package admin

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// SettingsWriter stores settings, and begins and ends the pauses that they describe.
type SettingsWriter struct {
	Tx       *txn.Tx
	Timers   *txn.Timers
	Settings *settings.Cache
	Meter    *permits.UsageMeter
	Permits  *permits.Limiter
	Events   *events.Log
	Tasks    *tasks.Registry
}

// PutQueue stores a queue's settings unless a newer version is stored.
func (w *SettingsWriter) PutQueue(q *storagev1.QueueSettings) result.Result {
	if q.Name == "" || !bound.IsName(q.Name) {
		return result.Result{Refusal: result.Invalid("name", "malformed queue name")}
	}
	if r := spec.ValidPause(q.Pause); r != nil {
		return result.Result{Refusal: r}
	}
	if r := spec.ValidRetry(q.Retry); r != nil && w.Tx.Meta.Level >= bound.QueueRetryLevel {
		return result.Result{Refusal: r}
	}
	old := w.Settings.Queues[q.Name]
	if old == nil && w.mayBeForgotten(q.Version) {
		return refuseForgotten(q.Deleted)
	}
	if old != nil && old.Version >= q.Version {
		return result.Result{}
	}
	w.Tx.Set(w.Settings.PutCopy(settings.Row{Queue: q}))
	w.Permits.SettingsChanged()
	return w.pauseChanged(settings.PauseOfQueue(old), settings.PauseOfQueue(w.Settings.Queues[q.Name]))
}

// PutTenant stores a tenant's settings unless a newer version is stored.
func (w *SettingsWriter) PutTenant(t *storagev1.TenantSettings) result.Result {
	if !bound.IsID(t.Name) {
		return result.Result{Refusal: result.Invalid("name", "malformed tenant name")}
	}
	if r := spec.ValidPause(t.Pause); r != nil {
		return result.Result{Refusal: r}
	}
	old := w.Settings.Tenants[t.Name]
	if old == nil && w.mayBeForgotten(t.Version) {
		return refuseForgotten(t.Deleted)
	}
	if old != nil && old.Version >= t.Version {
		return result.Result{}
	}
	key, value := w.Settings.PutCopy(settings.Row{Tenant: t})
	kept := w.Settings.Tenants[t.Name]
	w.Permits.SettingsChanged()
	w.Meter.TenantChanged(kept)
	w.Tx.Set(key, value)
	return w.pauseChanged(settings.PauseOfTenant(old), settings.PauseOfTenant(kept))
}

// PutPauseRule stores a rule unless a newer version is stored. A deleted rule stays as
// a tombstone until Forget, so that an older version cannot bring it back.
func (w *SettingsWriter) PutPauseRule(r *storagev1.PauseRule) result.Result {
	switch {
	case r.Id == "" || !bound.IsName(r.Id):
		return result.Result{Refusal: result.Invalid("id", "malformed")}
	case r.Tenant != "" && !bound.IsID(r.Tenant):
		return result.Result{Refusal: result.Invalid("tenant", "malformed")}
	case len(r.Labels) > bound.MaxSelectors:
		return result.Result{Refusal: result.Invalid("labels", "more than %d", bound.MaxSelectors)}
	case len(r.Reason) > bound.MaxErrorBytes:
		return result.Result{Refusal: result.Invalid("reason", "more than %d bytes", bound.MaxErrorBytes)}
	}
	for _, l := range r.Labels {
		if len(l.Key) > bound.MaxNameBytes || len(l.Value) > bound.MaxNameBytes {
			return result.Result{Refusal: result.Invalid("labels", "a key or value of more than %d bytes", bound.MaxNameBytes)}
		}
	}
	if refusal := spec.ValidPause(r.Pause); refusal != nil {
		return result.Result{Refusal: refusal}
	}
	old := w.Settings.Rules[r.Id]
	if old == nil && w.mayBeForgotten(r.Version) {
		return refuseForgotten(r.Deleted)
	}
	if old.GetVersion() >= r.Version {
		return result.Result{}
	}
	w.Tx.Set(w.Settings.PutCopy(settings.Row{Rule: r}))
	before, after := settings.PauseOfRule(old), settings.PauseOfRule(w.Settings.Rules[r.Id])
	if before.Holds && after.Holds {
		// The rule was deleted and recreated, and the shard sees both changes at once.
		// Release what only the old rule stopped.
		w.pauseChanged(before, settings.Pause{Scope: before.Scope, Name: before.Name, Resume: before.Resume})
		before.Holds = false
	}
	return w.pauseChanged(before, after)
}

// pauseChanged applies the consequences of a changed settings row. It updates the
// pause's end timer and, if the pause has ended, starts a release task.
func (w *SettingsWriter) pauseChanged(before, after settings.Pause) result.Result {
	w.Tx.Effects.Settings = append(w.Tx.Effects.Settings, result.SettingRef{Scope: after.Scope, Name: after.Name})
	if key := before.TimerKey(); key != nil {
		w.Timers.Drop(key)
	}
	if key := after.TimerKey(); key != nil {
		w.Timers.Put(after.UntilMS, key, []byte{}, keys.TimerPauseEnd, "")
	}
	switch {
	case after.Holds && !before.Holds:
		w.emitPause(storagev1.EventType_EVENT_TYPE_PAUSE_BEGAN, &after)
	case before.Holds && !after.Holds:
		w.emitPause(storagev1.EventType_EVENT_TYPE_PAUSE_ENDED, &before)
		return result.Result{Task: w.startRelease(&before, after.Resume)}
	}
	return result.Result{}
}

func (w *SettingsWriter) emitPause(t storagev1.EventType, p *settings.Pause) {
	ev := w.Events.Add(t, p.Tenant, "", 0, p.Version)
	ev.Subject, ev.Queue = p.String(), p.Queue
}

// FirePauseEnd ends a pause whose time has come.
func (w *SettingsWriter) FirePauseEnd(t *txn.DueTimer) {
	w.Tx.Work++
	w.Tx.Delete(t.Key)
	s := w.Settings.Get(t.Scope, t.Name)
	before := s.Pause()
	if !before.Holds || before.UntilMS != t.AtMS {
		panic(keys.Corrupt(t.Key))
	}
	s.StoredPause().Over = true
	w.Tx.Set(keys.Settings(t.Scope, t.Name), s.Encode())
	if t.Scope == keys.ScopeRule {
		w.Settings.Put(before.Name, s)
	}
	w.pauseChanged(before, s.Pause())
}

// startRelease starts a task that releases what a pause stopped. It returns nil if
// nothing in the shard is held or parked.
func (w *SettingsWriter) startRelease(p *settings.Pause, rule storagev1.CatchUp) *storagev1.Task {
	if w.Tx.Meta.Parked == 0 && w.Tx.Meta.Held == 0 {
		return nil
	}
	return w.Tasks.StartRelease(p.ReleaseTask(cmp.Or(rule, p.Resume), w.Tx.Meta.ClockMs))
}
