package settings

import (
	"cmp"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ScanTenants calls fn for the settings of every tenant, including deleted ones, in order of their names.
func ScanTenants(r rows.Reader, fn func(*storagev1.TenantSettings)) {
	rows.Each(r, []byte{keys.KindSettings, keys.ScopeTenant}, fn)
}

// ScanPauseRules calls fn for every pause rule, including deleted ones, in order of their ids.
func ScanPauseRules(r rows.Reader, fn func(*storagev1.PauseRule)) {
	rows.Each(r, []byte{keys.KindSettings, keys.ScopeRule}, fn)
}

// RetentionMS returns how long history is kept: the job's retention, else its queue's, else
// its tenant's, else the default. Any argument may be nil.
func RetentionMS(t *storagev1.Template, q *storagev1.QueueSettings, tenant *storagev1.TenantSettings) int64 {
	for _, ms := range [...]int64{t.GetRetentionMs(), q.GetRetentionMs(), tenant.GetRetentionMs()} {
		if ms > 0 {
			return min(ms, bound.MaxRetentionMS)
		}
	}
	return bound.DefaultRetentionMS
}

// Row is a decoded settings row. At most one field is set.
type Row struct {
	Queue  *storagev1.QueueSettings
	Tenant *storagev1.TenantSettings
	Rule   *storagev1.PauseRule
}

// Decode decodes a settings row. It does not compare the names in the key and the value.
func Decode(key, value []byte) (s Row, ok bool) {
	switch k := keys.Read(key, keys.KindSettings); k.Byte() {
	case keys.ScopeQueue:
		s.Queue = &storagev1.QueueSettings{}
		ok = s.Queue.UnmarshalVT(value) == nil
	case keys.ScopeTenant:
		s.Tenant = &storagev1.TenantSettings{}
		ok = s.Tenant.UnmarshalVT(value) == nil
	case keys.ScopeRule:
		s.Rule = &storagev1.PauseRule{}
		ok = s.Rule.UnmarshalVT(value) == nil
	}
	return s, ok
}

// Encode returns the row's value.
func (s Row) Encode() []byte {
	switch {
	case s.Queue != nil:
		return rows.MustEncode(s.Queue.MarshalVT())
	case s.Tenant != nil:
		return rows.MustEncode(s.Tenant.MarshalVT())
	default:
		return rows.MustEncode(s.Rule.MarshalVT())
	}
}

// Pause returns the row's pause, which need not be in effect.
func (s Row) Pause() Pause {
	switch {
	case s.Queue != nil:
		return PauseOfQueue(s.Queue)
	case s.Tenant != nil:
		return PauseOfTenant(s.Tenant)
	default:
		return PauseOfRule(s.Rule)
	}
}

// StoredPause returns the details of the row's pause, or nil.
func (s Row) StoredPause() *storagev1.Pause {
	return cmp.Or(s.Queue.GetPause(), s.Tenant.GetPause(), s.Rule.GetPause())
}

// ReadQueue returns a queue's settings as the shard has them; nil when none were put.
func ReadQueue(r rows.Reader, name string) *storagev1.QueueSettings {
	return rows.Get[storagev1.QueueSettings](r, keys.Queue(name))
}

// ReadRetry returns the retry policy of a template's queue, or nil. t may be nil.
func ReadRetry(r rows.Reader, t *storagev1.Template) *storagev1.RetryPolicy {
	if t == nil {
		return nil
	}
	return ReadQueue(r, t.Queue).GetRetry()
}

// ReadTenant returns a tenant's settings as the shard has them; nil when none were put.
func ReadTenant(r rows.Reader, name string) *storagev1.TenantSettings {
	return rows.Get[storagev1.TenantSettings](r, keys.Tenant(name))
}

// ReadPauseRule returns a pause rule as the shard has it; nil when none was put.
func ReadPauseRule(r rows.Reader, id string) *storagev1.PauseRule {
	return rows.Get[storagev1.PauseRule](r, keys.PauseRule(id))
}

// ScanQueues calls fn for the settings of every queue, including deleted ones, in
// order of their names.
func ScanQueues(r rows.Reader, fn func(*storagev1.QueueSettings)) {
	rows.Each(r, []byte{keys.KindSettings, keys.ScopeQueue}, fn)
}

// ScanDeletedTenants calls fn with the settings of each deleted tenant.
func ScanDeletedTenants(r rows.Reader, fn func(*storagev1.TenantSettings)) {
	ScanTenants(r, func(t *storagev1.TenantSettings) {
		if t.Deleted || t.Deleting {
			fn(t)
		}
	})
}

// QueueLimits returns the limits in effect for a queue, or nil.
func QueueLimits(q *storagev1.QueueSettings) *storagev1.Limits {
	l := q.GetLimits()
	if l == nil || q.Deleted || l.Concurrency == 0 && l.Rate == nil && l.KeyConcurrency == 0 && l.KeyRate == nil {
		return nil
	}
	return l
}

// TenantLimits returns the limits in effect for a tenant, or nil.
func TenantLimits(t *storagev1.TenantSettings) *storagev1.Limits {
	l := t.GetLimits()
	if l.GetRate() == nil || t.Deleting || t.Deleted {
		return nil
	}
	return l
}

// QuotaOf returns the quota in effect for a tenant, or nil.
func QuotaOf(t *storagev1.TenantSettings) *storagev1.Quota {
	q := t.GetQuota()
	if q == nil || t.Deleting || t.Deleted || q.MaxPendingJobs == 0 && q.MaxReadyExecutions == 0 && q.MaxStoredBytes == 0 {
		return nil
	}
	return q
}

func DrainRefusal(q *storagev1.QueueSettings) *result.Refusal {
	if !q.GetDraining() {
		return nil
	}
	return &result.Refusal{
		Code: result.FailedPrecondition, Field: "queue",
		Message: fmt.Sprintf("queue %q is draining and accepts no new work", q.Name),
	}
}

func QuotaRefusal(why string) *result.Refusal {
	return result.Refuse(result.ResourceExhausted, "%s", why)
}
