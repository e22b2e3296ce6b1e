package fsm

import (
	"bytes"
	"maps"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A tenant with a quota is metered. From the entry that sets the quota, every write to
// one of its rows adjusts its usage, so the shard has an exact total without scanning.
// Rows that existed before are counted once, by the leader in a snapshot, and added by
// a command. Quotas are enforced by admission control in the node, which sums the
// usage of all shards; this package only counts. Tenants without a quota cost nothing.

// Usage is the amount of a tenant's quota that a set of rows uses.
type Usage struct {
	// PendingJobs counts jobs that will fire: waiting one-shot jobs and recurring
	// jobs, including paused ones.
	PendingJobs int64
	// ReadyExecutions wait for a worker, or for the end of a pause.
	ReadyExecutions int64
	// StoredBytes is the total size of keys and values.
	StoredBytes int64
}

// Add adds other, multiplied by times.
func (u *Usage) Add(other Usage, times int64) {
	u.PendingJobs += times * other.PendingJobs
	u.ReadyExecutions += times * other.ReadyExecutions
	u.StoredBytes += times * other.StoredBytes
}

// UsageOf is the usage in a shard's row.
func UsageOf(row *storagev1.Usage) Usage {
	return Usage{row.GetPendingJobs(), row.GetReadyExecutions(), row.GetStoredBytes()}
}

// QuotaOf returns the quota in effect for a tenant, or nil.
func QuotaOf(t *storagev1.TenantSettings) *storagev1.Quota {
	q := t.GetQuota()
	if q == nil || t.Deleting || t.Deleted || q.MaxPendingJobs == 0 && q.MaxReadyExecutions == 0 && q.MaxStoredBytes == 0 {
		return nil
	}
	return q
}

// ownerOf returns the tenant that owns a row, or nil. The shard's own rows, settings,
// events, tasks and the expiry index have no owner.
func ownerOf(key, value []byte) []byte {
	skip := 1
	switch key[0] {
	case KindJob, KindBlob, KindHeld, KindParked, KindRetrying, KindDead, KindStop:
	case KindIdempotency:
		skip = 2
	case KindEnded:
		skip = 1 + 4
	case KindTimer:
		if kind := timerKindOf(key); kind == TimerLeaseEnd || kind == TimerPauseEnd {
			return nil
		}
		skip = 1 + 8 + 1
	case KindReady:
		skip = bytes.IndexByte(key, 0) + 2
	case KindLeased:
		tenant, _ := fieldBytes(value, executionTenant)
		return tenant
	default:
		return nil
	}
	if skip >= len(key) {
		return nil
	}
	tenant, _, _ := bytes.Cut(key[skip:], []byte{0})
	return tenant
}

// timerKindOf is the kind of a timer's key.
func timerKindOf(key []byte) TimerKind {
	if len(key) < 1+8+1 {
		return 0
	}
	return TimerKind(key[1+8])
}

// usageOf returns the usage of one row.
func usageOf(key, value []byte) Usage {
	u := Usage{StoredBytes: int64(len(key) + len(value))}
	switch {
	case key[0] == KindReady, key[0] == KindHeld:
		u.ReadyExecutions = 1
	case key[0] == KindJob && isPending(value), key[0] == KindTimer && timerKindOf(key) == TimerOneShot:
		u.PendingJobs = 1
	}
	return u
}

// isPending reports whether a job's row counts as a pending job. The row holds the
// template unless it is a one-shot job that has fired, or that is waiting and is
// counted at its timer.
func isPending(row []byte) bool {
	state, _ := stateOfRow(row)
	if state != storagev1.JobState_JOB_STATE_ACTIVE && state != storagev1.JobState_JOB_STATE_PAUSED {
		return false
	}
	template, _ := fieldBytes(row, jobTemplate)
	return template != nil
}

// UsageBefore computes the usage that newly metered tenants had before metering
// started: the usage of their current rows minus what has been metered since. r must
// be a snapshot. keepGoing is called periodically and stops the scan by returning false.
// The result is nil if there is nothing to count or the scan was stopped.
func UsageBefore(r Reader, keepGoing func() bool) *storagev1.CountUsage {
	lack := map[string]*storagev1.Usage{}
	scanUsage(r, func(tenant string, u *storagev1.Usage) {
		if !u.Counted && len(lack) < MaxBatch {
			lack[tenant] = u
		}
	})
	counted := measure(r, lack, keepGoing)
	if counted == nil {
		return nil
	}
	c := &storagev1.CountUsage{}
	for _, tenant := range slices.Sorted(maps.Keys(lack)) {
		before := counted[tenant]
		before.Add(UsageOf(lack[tenant]), -1)
		c.Items = append(c.Items, &storagev1.UsageBefore{
			Tenant: tenant, Era: lack[tenant].Era, PendingJobs: before.PendingJobs, ReadyExecutions: before.ReadyExecutions,
			StoredBytes: before.StoredBytes,
		})
	}
	return c
}

// measure scans a shard and returns the usage of the given tenants, or nil if there
// are none or keepGoing stopped the scan.
func measure(r Reader, tenants map[string]*storagev1.Usage, keepGoing func() bool) map[string]Usage {
	const step = 10_000
	if len(tenants) == 0 {
		return nil
	}
	sums, rows, scanComplete := map[string]Usage{}, 0, true
	for _, kind := range [...]byte{
		KindJob, KindBlob, KindTimer, KindReady, KindLeased, KindHeld, KindRetrying, KindDead, KindEnded, KindStop, KindIdempotency, KindParked,
	} {
		scanKind(r, kind, func(key, value []byte) bool {
			if owner := ownerOf(key, value); tenants[string(owner)] != nil {
				sum := sums[string(owner)]
				sum.Add(usageOf(key, value), 1)
				sums[string(owner)] = sum
			}
			rows++
			scanComplete = rows%step != 0 || keepGoing()
			return scanComplete
		})
		if !scanComplete {
			return nil
		}
	}
	return sums
}

// countedUsage returns the readable usage rows that include what their tenant had before metering.
func countedUsage(r Reader) map[string]*storagev1.Usage {
	counted := map[string]*storagev1.Usage{}
	scanUnder(r, []byte{KindPermit, permitUsage}, func(key, value []byte) bool {
		k := readPart(key[2:])
		if u := (&storagev1.Usage{}); u.UnmarshalVT(value) == nil && u.Counted {
			counted[k.name()] = u
		}
		return true
	})
	return counted
}
