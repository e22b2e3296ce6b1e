package rows

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Usage is the amount of a tenant's quota that a set of rows uses.
type Usage struct {
	// PendingJobs counts jobs that will fire: waiting one-shot jobs and recurring
	// jobs, including paused ones. It also counts blocked jobs and unfinished workflow runs.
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

// TenantOf returns the tenant that owns a row, or nil. The shard's own rows, settings,
// events, tasks and the expiry index have no owner.
func TenantOf(key, value []byte) []byte {
	skip := 1
	switch key[0] {
	case keys.KindJob, keys.KindBlob, keys.KindHeld, keys.KindParked, keys.KindRetrying, keys.KindDead, keys.KindStop, keys.KindAttemptLog,
		keys.KindSequence, keys.KindRun, keys.KindStep:
	case keys.KindIdempotency:
		skip = 2
	case keys.KindExtended:
		if skip = 2; !keys.IsJournal(key) {
			return nil
		}
	case keys.KindPhase:
		skip = 1 + 8
	case keys.KindEnded:
		skip = 1 + 4
	case keys.KindTimer:
		if kind := keys.TimerKindOf(key); kind == keys.TimerLeaseEnd || kind == keys.TimerPauseEnd {
			return nil
		}
		skip = 1 + 8 + 1
	case keys.KindReady:
		skip = bytes.IndexByte(key, 0) + 2
	case keys.KindLeased:
		tenant, _ := FieldBytes(value, executionTenant)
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

// UsageOfRow returns the usage of one row.
func UsageOfRow(key, value []byte) Usage {
	u := Usage{StoredBytes: int64(len(key) + len(value))}
	switch {
	case key[0] == keys.KindHeld && AwaitsOthers(StateIn(value)):
		u.PendingJobs = 1
	case key[0] == keys.KindReady, key[0] == keys.KindHeld:
		u.ReadyExecutions = 1
	case key[0] == keys.KindJob && isPending(value), key[0] == keys.KindTimer && keys.TimerKindOf(key) == keys.TimerOneShot:
		u.PendingJobs = 1
	}
	return u
}

// isPending reports whether a job's row counts as a pending job. The row holds the
// template unless it is a one-shot job that has fired, or that is waiting and is
// counted at its timer.
func isPending(row []byte) bool {
	state, _ := JobStateIn(row)
	if state != storagev1.JobState_JOB_STATE_ACTIVE && state != storagev1.JobState_JOB_STATE_PAUSED {
		return false
	}
	template, _ := FieldBytes(row, jobTemplate)
	return template != nil
}

// MeasureUsage scans a shard and returns the usage of the given tenants, or nil if there
// are none or keepGoing stopped the scan.
func MeasureUsage(r Reader, tenants map[string]*storagev1.Usage, keepGoing func() bool) map[string]Usage {
	const step = 10_000
	if len(tenants) == 0 {
		return nil
	}
	sums, rows, scanComplete := map[string]Usage{}, 0, true
	for _, kind := range [...]byte{
		keys.KindJob, keys.KindBlob, keys.KindTimer, keys.KindReady, keys.KindLeased, keys.KindHeld, keys.KindRetrying, keys.KindDead,
		keys.KindEnded, keys.KindStop, keys.KindIdempotency, keys.KindParked, keys.KindPhase, keys.KindAttemptLog,
		keys.KindSequence, keys.KindRun, keys.KindStep, keys.KindExtended,
	} {
		ScanKind(r, kind, func(key, value []byte) bool {
			if owner := TenantOf(key, value); tenants[string(owner)] != nil {
				sum := sums[string(owner)]
				sum.Add(UsageOfRow(key, value), 1)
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

// CountedUsage returns the readable usage rows that include what their tenant had before metering.
func CountedUsage(r Reader) map[string]*storagev1.Usage {
	counted := map[string]*storagev1.Usage{}
	ScanPrefix(r, []byte{keys.KindPermit, keys.PermitUsage}, func(key, value []byte) bool {
		k := keys.ReadPart(key[2:])
		if u := (&storagev1.Usage{}); u.UnmarshalVT(value) == nil && u.Counted {
			counted[k.Name()] = u
		}
		return true
	})
	return counted
}

func AddUsage(u *storagev1.Usage, by Usage, times int64) {
	sum := UsageOf(u)
	sum.Add(by, times)
	u.PendingJobs, u.ReadyExecutions, u.StoredBytes = sum.PendingJobs, sum.ReadyExecutions, sum.StoredBytes
}

func ScanUsage(r Reader, fn func(tenant string, u *storagev1.Usage)) {
	ScanPrefix(r, []byte{keys.KindPermit, keys.PermitUsage}, func(key, value []byte) bool {
		k := keys.Read(key, keys.KindPermit)
		k.Byte()
		tenant, u := k.Name(), &storagev1.Usage{}
		if !k.End() {
			panic(keys.Corrupt(key))
		}
		MustDecode(key, value, u.UnmarshalVT)
		fn(tenant, u)
		return true
	})
}

// Gauge is a counter of Meta that can be recomputed from the rows.
type Gauge struct {
	Name  string
	Value *uint64
}

func GaugesOf(m *storagev1.Meta) [12]Gauge {
	return [...]Gauge{
		{"jobs", &m.Jobs}, {"waiting", &m.Waiting}, {"ready", &m.Ready}, {"leased", &m.Leased},
		{"retrying", &m.Retrying}, {"held", &m.Held}, {"dead", &m.Dead}, {"parked", &m.Parked},
		{"blocked", &m.Blocked}, {"running", &m.Running}, {"stalled_sequences", &m.StalledSequences},
		{"suspended", &m.Suspended},
	}
}

// GaugesAtLevel returns the gauges that all replicas know at m's level.
func GaugesAtLevel(m *storagev1.Meta) []Gauge {
	const beforeWorkflows, beforeJournals = 8, 11
	gauges := GaugesOf(m)
	if m.Level < bound.WorkflowLevel {
		return gauges[:beforeWorkflows]
	}
	if m.Level < bound.JournalLevel {
		return gauges[:beforeJournals]
	}
	return gauges[:]
}

func GaugeNamed(m *storagev1.Meta, name string) *uint64 {
	for _, g := range GaugesOf(m) {
		if g.Name == name {
			return g.Value
		}
	}
	return nil
}

// GaugeOf returns the gauge of m that counts a row, or nil.
func GaugeOf(m *storagev1.Meta, key, value []byte) *uint64 {
	switch key[0] {
	case keys.KindJob:
		if state, _ := JobStateIn(value); state != storagev1.JobState_JOB_STATE_DELETED {
			return &m.Jobs
		}
	case keys.KindTimer:
		if keys.TimerKindOf(key) == keys.TimerOneShot {
			return &m.Waiting
		}
		if keys.TimerKindOf(key) == keys.TimerRetry && IsSuspendedRow(value) { // its row in the retry index counts as retrying
			return &m.Suspended
		}
	case keys.KindReady:
		return &m.Ready
	case keys.KindLeased:
		return &m.Leased
	case keys.KindRetrying:
		return &m.Retrying
	case keys.KindHeld:
		return HeldGauge(m, StateIn(value))
	case keys.KindSequence:
		ref, _ := keys.ParseSequence(key)
		if dead, _ := FieldVarint(value, memberDead); dead != 0 && ref.IsHead() {
			return &m.StalledSequences
		}
	case keys.KindDead:
		return &m.Dead
	case keys.KindParked:
		return &m.Parked
	}
	return nil
}

// HeldGauge returns the gauge of m that counts the held rows in a state.
func HeldGauge(m *storagev1.Meta, state storagev1.ExecutionState) *uint64 {
	switch state {
	case storagev1.ExecutionState_EXECUTION_STATE_BLOCKED:
		return &m.Blocked
	case storagev1.ExecutionState_EXECUTION_STATE_RUNNING:
		return &m.Running
	default:
		return &m.Held
	}
}

// HeldRows returns the number of held rows in all states.
func HeldRows(m *storagev1.Meta) uint64 { return m.Held + m.Blocked + m.Running }
