package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/permits"
	"github.com/carillon-scheduler/carillon/fsm/internal/settings"
	"github.com/carillon-scheduler/carillon/fsm/internal/usage"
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

// PaceOf returns the pace for the fraction parts/of of a rate.
func PaceOf(r *storagev1.Rate, parts, of uint32) Pace { return permits.PaceOf(r, parts, of) }

// RateParts is how many equal parts a rate has.
func RateParts(r *storagev1.Rate) uint32 { return permits.RateParts(r) }

// NextStartMS returns when the shard's current or former share of a queue's or tenant's rate limit allows the next start. The
// result is not after nowMS if it does now, or if there is no such limit.
func NextStartMS(r Reader, of storagev1.LimitOf, name string, nowMS int64) int64 {
	return permits.NextStartMS(r, of, name, nowMS)
}

// NextKeyStartMS is NextStartMS for the rate limit on an execution's fairness key.
func NextKeyStartMS(r Reader, e *storagev1.Execution, rate *storagev1.Rate, nowMS int64) int64 {
	return permits.NextKeyStartMS(r, e, rate, nowMS)
}

// ReadGrants returns the grants of a queue's or tenant's limits from the shard that
// coordinates them. The result is empty if nothing has been granted.
func ReadGrants(r Reader, of storagev1.LimitOf, name string) *storagev1.Grants {
	return permits.ReadGrants(r, of, name)
}

// GrantOf returns a shard's grant, or nil.
func GrantOf(g *storagev1.Grants, shard uint32) *storagev1.Grant { return permits.GrantOf(g, shard) }

// ScanPermits calls fn for the shard's parts of limits until it returns false.
func ScanPermits(r Reader, fn func(PermitRef) bool) { permits.Scan(r, fn) }

// ScanKeyBuckets calls fn for the token bucket of each fairness key until it returns
// false.
func ScanKeyBuckets(r Reader, fn func(KeyBucketRef) bool) { permits.ScanKeyBuckets(r, fn) }

// ScanUsage calls fn for the tenants that a shard meters.
func ScanUsage(r Reader, fn func(UsageRef)) { usage.Scan(r, fn) }

// UsageBefore computes the usage that newly metered tenants had before metering
// started: the usage of their current rows minus what has been metered since. r must
// be a snapshot. keepGoing is called periodically and stops the scan by returning false.
// The result is nil if there is nothing to count or the scan was stopped.
func UsageBefore(r Reader, keepGoing func() bool) *storagev1.CountUsage {
	return usage.Before(r, keepGoing)
}
