// Package check verifies the invariants of a shard's rows, for Shard, and sorts the violations
// into fixes and losses, for Diagnose. It only reads, and calls may run concurrently. Package
// admin applies a Fix by giving it a FixTarget.
//
// The package is not stable: any release may change it.
package check

import (
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The invariants that Shard verifies, explained at RuleRow. Their names appear in API responses
// and must not change.
const (
	// RuleRow requires that every row can be decoded and has the key that its content
	// implies.
	RuleRow = "row"
	// RuleCounter requires that the meta row's counters match a recount, and that its
	// highest numbers are at least those in use.
	RuleCounter = "counter"
	// RuleTimer requires a timer for everything that waits for a time, and something
	// waiting for every timer.
	RuleTimer = "timer"
	// RuleLease requires that every lease is covered by a lease-end timer.
	RuleLease = "lease"
	// RuleOccurrence requires at most one execution per occurrence, and one for every
	// one-shot job.
	RuleOccurrence = "occurrence"
	// RuleSchedule requires that a cron job's horizon matches its schedule. Only
	// package expand can check this.
	RuleSchedule = "schedule"
	// RuleMarker requires that a stop marker has a job or an expiry row, and that
	// everything held or parked has a cause.
	RuleMarker = "marker"
	// RulePayload requires that every referenced blob exists, and that every blob has
	// a job or an expiry row.
	RulePayload = "payload"
	// RuleHousekeeping requires an expiry row for every row with limited retention,
	// and vice versa.
	RuleHousekeeping = "housekeeping"
	// RuleEvents requires that the event log has every offset from the trim point on,
	// in order.
	RuleEvents = "events"
	// RuleJob requires that every live execution has a job, or a stop marker that
	// cancels it, and that every recurring job is in their index.
	RuleJob = "job"
	// RulePoisoned requires that an execution that reached its limit of consecutive
	// lost leases is a dead letter.
	RulePoisoned = "poisoned"
	// RuleSlot requires that every job is in the shard that owns its slot. [Slots]
	// checks this.
	RuleSlot = "slot"
	// RuleSettings requires that a shard's settings match the control plane's, and
	// RulePermits that the shards' permits sum to no more than their limit. They span
	// shards, so the node checks them.
	RuleSettings = "settings"
	RulePermits  = "permits"
	// RuleSequence requires that the rows of a sequence match its unfinished jobs, that only its
	// head has started, and that a blocked head is about to be woken.
	RuleSequence = "sequence"
	// RuleWorkflow requires that the progress of a run matches its execution and those of its
	// steps, and that an unfinished run has something to wait for.
	RuleWorkflow = "workflow"
	// RuleJournal requires that a journal is complete, matches its index and has an execution or an
	// expiry time, that its pending children exist, and that no suspension has outlasted its cause.
	RuleJournal = "journal"
)

// Violation is an inconsistency that Shard found.
type Violation struct {
	// Rule is the violated invariant, one of the Rule constants.
	Rule string
	// Key is the key of the affected row, relative to the shard. The caller may keep
	// it.
	Key []byte
	// Detail is a human-readable description.
	Detail string
}

func (v Violation) String() string { return fmt.Sprintf("%s: %s (row %q)", v.Rule, v.Detail, v.Key) }

// Shard verifies a shard's invariants and reports each violation as it finds it. r can
// be any consistent Reader that allows reads during a scan; the caller checks it for I/O
// errors afterwards.
//
// Shard reads each row once or twice, plus lookups, and a few more times if it must name
// the executions behind a violation. It makes two more passes for every four million
// ready, leased or retrying executions that are not those of one-shot jobs. It keeps in
// memory:
//   - the settings and stop markers, as a Machine does, and the release tasks;
//   - 24 bytes per lease-end timer;
//   - 8 bytes per replaced payload and purged one-shot job that awaits housekeeping;
//   - the names of marked jobs that await housekeeping, of jobs whose held executions
//     a task is releasing, of jobs with an overlap policy and live executions, and of
//     removed jobs that left a payload;
//   - the progress of up to 64 workflow runs;
//   - at most 32 MiB of identity hashes, and a page of keys for each hour of history.
func Shard(r rows.Reader, report func(Violation)) { Within(r, MaxHashes, report) }

// Within checks a shard with at most maxHashes identity hashes in memory.
func Within(r rows.Reader, maxHashes int, report func(Violation)) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case keys.CorruptRow:
			report(Violation{Rule: RuleRow, Key: p.Key, Detail: "the row cannot be decoded, which ends the check"})
		default:
			panic(p)
		}
	}()
	newChecker(r, report).run(maxHashes)
}

// checker is one call of Shard.
type checker struct {
	r       rows.Reader
	sink    func(Violation)
	meta    *storagev1.Meta
	counted storagev1.Meta

	stops map[keys.JobRef]rows.Stop
	// settings holds the queues, tenants and rules, for checking which jobs they
	// pause.
	settings *settings.Cache
	// swept are the marked jobs that have an expiry row. resuming are the jobs whose
	// held executions a task is releasing. releasing are the release tasks of queue,
	// tenant and rule pauses.
	swept     map[keys.JobRef]bool
	resuming  map[keys.JobRef]bool
	releasing []*storagev1.Task
	leases    []leaseRange
	// replaced holds hashes of blobs that have an expiry row, and purged the same for
	// one-shot jobs without an execution.
	replaced map[uint64]struct{}
	purged   map[uint64]struct{}
	// liveLogs holds the identity hashes of the unfinished executions that have logs.
	liveLogs map[uint64]struct{}
	// buckets are the keys of the fairness key buckets that have an expiry row.
	buckets map[string]bool
	// blocking counts, by job, the executions found that block its next occurrence.
	blocking map[keys.JobRef]int
	// orphanBlobs are payloads whose job is not there, one for each.
	orphanBlobs map[keys.JobRef][]byte

	// runs caches the progress of runs, by keys.RunIdentity.
	runs       map[keys.Identity]*storagev1.Run
	references references

	screen screen
	// endedBuckets are the key prefixes of the buckets of ended executions.
	endedBuckets [][]byte

	lastKey []byte
	lastJob *storagev1.Job
}

// leaseRange is a lease-end timer.
type leaseRange struct {
	first, last uint64
	atMS        int64
}

func newChecker(r rows.Reader, report func(Violation)) *checker {
	return &checker{
		r: r, sink: report, meta: &storagev1.Meta{Level: 1}, stops: map[keys.JobRef]rows.Stop{},
		settings: settings.NewCache(), liveLogs: map[uint64]struct{}{}, runs: map[keys.Identity]*storagev1.Run{},
		swept: map[keys.JobRef]bool{}, resuming: map[keys.JobRef]bool{}, replaced: map[uint64]struct{}{},
		purged: map[uint64]struct{}{}, buckets: map[string]bool{}, orphanBlobs: map[keys.JobRef][]byte{}, blocking: map[keys.JobRef]int{},
	}
}

// run checks each kind of row in turn, starting with those that other checks depend
// on. It keeps at most maxHashes identity hashes.
func (c *checker) run(maxHashes int) {
	if value, ok := c.r.Get(keys.Meta()); ok && c.meta.UnmarshalVT(value) != nil {
		c.fail(RuleRow, keys.Meta(), "the row cannot be decoded")
		return
	}
	c.screen = newScreen(c.meta.Jobs, maxHashes)
	for _, kind := range []struct {
		kind  byte
		check func(key, value []byte)
	}{
		{keys.KindSettings, c.settingsRow}, {keys.KindStop, c.stopRow}, {keys.KindTask, c.taskRow}, {keys.KindExpiry, c.expiryRow},
		{keys.KindStop, c.markerRow},
		{keys.KindPermit, c.permitRow}, {keys.KindTimer, c.timerRow}, {keys.KindParked, c.parkedRow}, {keys.KindReady, c.readyRow},
		{keys.KindLeased, c.leasedRow()}, {keys.KindHeld, c.heldRow},
		{keys.KindRetrying, c.retryingRow}, {keys.KindDead, c.deadRow}, {keys.KindEnded, c.endedRow}, {keys.KindBlob, c.blobRow},
		{keys.KindIdempotency, c.recordRow}, {keys.KindAudit, c.auditRow}, {keys.KindMonitor, c.monitorRow}, {keys.KindPhase, c.phaseRow},
		{keys.KindAttemptLog, c.logRow}, {keys.KindSequence, c.memberRow()}, {keys.KindRun, c.runRow}, {keys.KindStep, c.stepRow()},
		{keys.KindExtended, c.extendedRow()},
	} {
		c.each(kind.kind, kind.check)
	}
	c.checkOrphanBlobs()
	c.events()
	c.jobsAndIdentities()
	c.danglingReferences()
	c.unknownKinds()
	c.checkUsage()
	c.counters()
}

// each calls fn for all rows of a kind.
func (c *checker) each(kind byte, fn func(key, value []byte)) {
	rows.ScanKind(c.r, kind, func(key, value []byte) bool {
		fn(key, value)
		return true
	})
}

func (c *checker) fail(rule string, key []byte, format string, args ...any) {
	c.sink(Violation{Rule: rule, Key: append([]byte(nil), key...), Detail: fmt.Sprintf(format, args...)})
}

func (c *checker) has(key []byte) bool {
	_, ok := c.r.Get(key)
	return ok
}

// job returns a job's row, or nil if it is missing or corrupt. It caches the last one,
// because a job's rows are adjacent.
func (c *checker) job(tenant, jobID string) *storagev1.Job {
	key := keys.Job(tenant, jobID)
	if string(key) == string(c.lastKey) {
		return c.lastJob
	}
	c.lastKey = key
	c.lastJob, _ = readJob(c.r, key)
	return c.lastJob
}

// stopped reports whether the live executions of an incarnation are to be cancelled.
func (c *checker) stopped(tenant, jobID string, incarnation uint64) bool {
	return c.settings.TenantGone(tenant) || incarnation <= c.stops[keys.JobRef{Tenant: tenant, JobID: jobID}].DeletedTo
}

// unknownKinds reports rows of unknown kinds.
func (c *checker) unknownKinds() {
	const known = "" + string(keys.KindMeta) + string(keys.KindJob) + string(keys.KindBlob) + string(keys.KindTimer) + string(keys.KindReady) +
		string(keys.KindLeased) + string(keys.KindHeld) + string(keys.KindRetrying) + string(keys.KindDead) + string(keys.KindEnded) +
		string(keys.KindStop) +
		string(keys.KindIdempotency) + string(keys.KindEvent) + string(keys.KindExpiry) + string(keys.KindSettings) + string(keys.KindTask) +
		string(keys.KindParked) + string(keys.KindPermit) + string(keys.KindAudit) + string(keys.KindMonitor) + string(keys.KindPhase) +
		string(keys.KindAttemptLog) + string(keys.KindSequence) + string(keys.KindRun) + string(keys.KindStep) + string(keys.KindExtended)
	for kind := keys.StateStart[0]; kind < keys.StateEnd[0]; kind++ {
		if strings.IndexByte(known, kind) < 0 {
			c.each(kind, func(key, _ []byte) { c.fail(RuleRow, key, "the row is of an unknown kind") })
		}
	}
}

// counters compares meta's to the recount.
func (c *checker) counters() {
	counted := rows.GaugesOf(&c.counted)
	for i, g := range rows.GaugesOf(c.meta) {
		if *g.Value != *counted[i].Value {
			c.fail(RuleCounter, keys.Meta(), "the %s counter is %d, but a recount finds %d", g.Name, *g.Value, *counted[i].Value)
		}
	}
}

// checkUsage compares the stored usage with the rows.
func (c *checker) checkUsage() {
	counted := rows.CountedUsage(c.r)
	for tenant, t := range c.settings.Tenants {
		if settings.QuotaOf(t) != nil && !c.has(keys.Usage(tenant)) {
			c.fail(RuleRow, keys.Tenant(tenant), "the tenant has a quota but no usage row")
		}
	}
	sums := rows.MeasureUsage(c.r, counted, func() bool { return true })
	for tenant, u := range counted {
		if have := rows.UsageOf(u); have != sums[tenant] {
			c.fail(RuleCounter, keys.Usage(tenant), "the stored usage is %+v, but a recount finds %+v", have, sums[tenant])
		}
	}
}

// numbers checks an incarnation and a fencing number against the highest issued.
func (c *checker) numbers(key []byte, incarnation, fencing uint64) {
	if incarnation > c.meta.Incarnation {
		c.fail(RuleCounter, key, "incarnation %d exceeds %d, the highest that the shard has issued", incarnation, c.meta.Incarnation)
	}
	if fencing > c.meta.Fencing {
		c.fail(RuleCounter, key, "fencing number %d exceeds %d, the highest that the shard has issued", fencing, c.meta.Fencing)
	}
}

// events checks the event log.
func (c *checker) events() {
	want, index, atMS := c.meta.EventTrimmed, uint64(0), int64(0)
	if want > c.meta.EventOffset {
		c.fail(RuleEvents, keys.Meta(), "the event log is trimmed up to offset %d, past its next offset %d", want, c.meta.EventOffset)
	}
	c.each(keys.KindEvent, func(key, value []byte) {
		k := keys.Read(key, keys.KindEvent)
		offset := k.U64()
		rec := &storagev1.EventRecord{}
		if !k.End() || rec.UnmarshalVT(value) != nil {
			c.fail(RuleRow, key, "the row cannot be decoded")
			return
		}
		if offset != want {
			c.fail(RuleEvents, key, "the event record has offset %d, expected %d", offset, want)
		}
		if rec.Index <= index || rec.AtMs < atMS || rec.AtMs > c.meta.ClockMs {
			c.fail(RuleEvents, key, "the event record of log entry %d at time %d is out of order", rec.Index, rec.AtMs)
		}
		want, index, atMS = offset+1, rec.Index, rec.AtMs
	})
	if want != c.meta.EventOffset {
		c.fail(RuleEvents, keys.Meta(), "the stored events imply a next offset of %d, but the shard's next offset is %d", want, c.meta.EventOffset)
	}
}

// Slots reports the jobs in a shard that shardOf assigns to another shard. Requests
// cannot reach such a job, although it still fires. Like [Shard], it ignores I/O errors.
func Slots(r rows.Reader, shard uint32, shardOf func(tenant, jobID string) uint32, report func(Violation)) {
	rows.ScanKind(r, keys.KindJob, func(key, _ []byte) bool {
		tenant, jobID, ok := keys.ParseJob(key, keys.KindJob)
		if !ok {
			return true // Shard reports it
		}
		if owner := shardOf(tenant, jobID); owner != shard {
			report(Violation{Rule: RuleSlot, Key: keys.Job(tenant, jobID), Detail: fmt.Sprintf(
				"job %q of tenant %q is in slot %d, which belongs to shard %d", jobID, tenant, keys.Slot(tenant, jobID), owner)})
		}
		return true
	})
}
