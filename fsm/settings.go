package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// QueuePaused reports whether a shard's row of a queue's settings, nil if there is none, pauses the queue.
func QueuePaused(q *storagev1.QueueSettings) bool { return settings.QueuePaused(q) }

// TenantPaused is QueuePaused for a tenant.
func TenantPaused(t *storagev1.TenantSettings) bool { return settings.TenantPaused(t) }

// ScanQueues calls fn for the settings of every queue, including deleted ones, in
// order of their names.
func ScanQueues(r Reader, fn func(*storagev1.QueueSettings)) { settings.ScanQueues(r, fn) }

// ScanDeletedTenants calls fn with the settings of each deleted tenant.
func ScanDeletedTenants(r Reader, fn func(*storagev1.TenantSettings)) {
	settings.ScanDeletedTenants(r, fn)
}

// QueueLimits returns the limits in effect for a queue, or nil.
func QueueLimits(q *storagev1.QueueSettings) *storagev1.Limits { return settings.QueueLimits(q) }

// TenantLimits returns the limits in effect for a tenant, or nil.
func TenantLimits(t *storagev1.TenantSettings) *storagev1.Limits { return settings.TenantLimits(t) }

// ReadQueue returns a queue's settings as the shard has them; nil when none were put.
func ReadQueue(r Reader, name string) *storagev1.QueueSettings { return settings.ReadQueue(r, name) }

// ReadTenant returns a tenant's settings as the shard has them; nil when none were put.
func ReadTenant(r Reader, name string) *storagev1.TenantSettings { return settings.ReadTenant(r, name) }

// ReadPauseRule returns a pause rule as the shard has it; nil when none was put.
func ReadPauseRule(r Reader, id string) *storagev1.PauseRule { return settings.ReadPauseRule(r, id) }

// ScanTenants calls fn for the settings of every tenant, including deleted ones, in order of their names.
func ScanTenants(r Reader, fn func(*storagev1.TenantSettings)) { settings.ScanTenants(r, fn) }

// ScanPauseRules calls fn for every pause rule, including deleted ones, in order of their ids.
func ScanPauseRules(r Reader, fn func(*storagev1.PauseRule)) { settings.ScanPauseRules(r, fn) }

// RetentionMS returns how long history is kept: the job's retention, else its queue's, else
// its tenant's, else the default. Any argument may be nil.
func RetentionMS(t *storagev1.Template, q *storagev1.QueueSettings, tenant *storagev1.TenantSettings) int64 {
	return settings.RetentionMS(t, q, tenant)
}

// QuotaOf returns the quota in effect for a tenant, or nil.
func QuotaOf(t *storagev1.TenantSettings) *storagev1.Quota { return settings.QuotaOf(t) }
