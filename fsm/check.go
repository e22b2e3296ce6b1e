package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/check"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Digest returns a hash of a shard's replicated rows, in key order, and their number.
// Both must be the same on every replica.
func Digest(r Reader) (sum, rows uint64) { return check.Digest(r) }

// The invariants that Check verifies, by the names that API responses use.
const (
	// RuleRow requires that every row can be decoded and has the key that its content
	// implies.
	RuleRow = check.RuleRow
	// RuleCounter requires that the meta row's counters match a recount, and that its
	// highest numbers are at least those in use.
	RuleCounter = check.RuleCounter
	// RuleTimer requires a timer for everything that waits for a time, and something
	// waiting for every timer.
	RuleTimer = check.RuleTimer
	// RuleLease requires that every lease is covered by a lease-end timer.
	RuleLease = check.RuleLease
	// RuleOccurrence requires at most one execution per occurrence, and one for every
	// one-shot job.
	RuleOccurrence = check.RuleOccurrence
	// RuleSchedule requires that a cron job's horizon matches its schedule. Only
	// package expand can check this.
	RuleSchedule = check.RuleSchedule
	// RuleMarker requires that a stop marker has a job or an expiry row, and that
	// everything held or parked has a cause.
	RuleMarker = check.RuleMarker
	// RulePayload requires that every referenced blob exists, and that every blob has
	// a job or an expiry row.
	RulePayload = check.RulePayload
	// RuleHousekeeping requires an expiry row for every row with limited retention,
	// and vice versa.
	RuleHousekeeping = check.RuleHousekeeping
	// RuleEvents requires that the event log has every offset from the trim point on,
	// in order.
	RuleEvents = check.RuleEvents
	// RuleJob requires that every live execution has a job, or a stop marker that
	// cancels it, and that every recurring job is in their index.
	RuleJob = check.RuleJob
	// RulePoisoned requires that an execution that reached its limit of consecutive
	// lost leases is a dead letter.
	RulePoisoned = check.RulePoisoned
	// RuleSequence requires that the rows of a sequence match its unfinished jobs, that only its
	// head has started, and that a blocked head is about to be woken.
	RuleSequence = check.RuleSequence
	// RuleWorkflow requires that the progress of a run matches its execution and those of its
	// steps, and that an unfinished run has something to wait for.
	RuleWorkflow = check.RuleWorkflow
	// RuleJournal requires that a journal is complete, matches its index and has an execution or an
	// expiry time, that its pending children exist, and that no suspension has outlasted its cause.
	RuleJournal = check.RuleJournal
	// RuleSlot requires that every job is in the shard that owns its slot. [CheckSlots]
	// checks this.
	RuleSlot = check.RuleSlot
	// RuleSettings requires that a shard's settings match the control plane's, and
	// RulePermits that the shards' permits sum to no more than their limit. They span
	// shards, so the node checks them.
	RuleSettings = check.RuleSettings
	RulePermits  = check.RulePermits
)

// Check verifies a shard's invariants and reports each violation as it finds it. r can
// be any consistent Reader that allows reads during a scan; the caller checks it for I/O
// errors afterwards.
//
// Check reads each row once or twice, plus lookups, and a few more times if it must name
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
func Check(r Reader, report func(Violation)) { check.Shard(r, report) }

// CheckSlots reports the jobs in a shard that shardOf assigns to another shard. Requests
// cannot reach such a job, although it still fires. Like [Check], it ignores I/O errors.
func CheckSlots(r Reader, shard uint32, shardOf func(tenant, jobID string) uint32, report func(Violation)) {
	check.Slots(r, shard, shardOf, report)
}

// Diagnose checks a snapshot of a shard, as [Check] does, and sorts the violations into
// those that a Repair command can fix and those that need a person. The caller checks r
// for I/O errors afterwards. Beyond the memory of Check, it keeps only its result.
func Diagnose(r Reader) *storagev1.Diagnosis { return check.Diagnose(r) }

// ScheduleLoss describes a violation of [RuleSchedule], which Diagnose cannot find.
func ScheduleLoss(v Violation) *storagev1.Loss { return check.ScheduleLoss(v) }
