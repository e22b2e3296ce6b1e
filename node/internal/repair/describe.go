package repair

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// rowActions describes each action on rows.
var rowActions = map[storagev1.RowAction]string{
	storagev1.RowAction_ROW_ACTION_REMOVE_TIMER:       "remove timers that nothing waits for",
	storagev1.RowAction_ROW_ACTION_SUSPEND_TIMER:      "suspend the timers of lost jobs, which would stop the shard's nodes when due",
	storagev1.RowAction_ROW_ACTION_REMOVE_RETRY_INDEX: "remove retry index entries that have no execution",
	storagev1.RowAction_ROW_ACTION_REMOVE_EXPIRY:      "remove housekeeping entries that match no row",
	storagev1.RowAction_ROW_ACTION_REMOVE_DUPLICATE:   "remove duplicate history of deleted jobs",
	storagev1.RowAction_ROW_ACTION_JOB_TIMER:          "restore the timers of recurring jobs and workflows, or the order of sequences",
	storagev1.RowAction_ROW_ACTION_PAUSE_TIMER:        "restore the timers that end pauses",
	storagev1.RowAction_ROW_ACTION_RETRY_TIMER:        "restore the time and index entry of retries",
	storagev1.RowAction_ROW_ACTION_LEASE_TIMER:        "restore the timers that end leases",
	storagev1.RowAction_ROW_ACTION_DEADLINE_TIMER:     "restore the timers of start deadlines",
	storagev1.RowAction_ROW_ACTION_LOW_WATER:          "lower the low-water mark, which hides timers",
	storagev1.RowAction_ROW_ACTION_EXPIRY:             "restore housekeeping entries",
	storagev1.RowAction_ROW_ACTION_PAUSE_MARKER:       "make pause markers agree with their jobs",
	storagev1.RowAction_ROW_ACTION_RAISE_NUMBERS:      "raise the shard's fencing number or incarnation above those in use",
	storagev1.RowAction_ROW_ACTION_METERING:           "start or stop counting the usage of tenants, according to their quota",
	storagev1.RowAction_ROW_ACTION_RELEASE:            "release jobs and executions that still wait for a pause that has ended",
	storagev1.RowAction_ROW_ACTION_RECURRING_INDEX:    "restore entries in the index of recurring jobs",
	storagev1.RowAction_ROW_ACTION_JOURNAL_INDEX:      "derive the indexes of journals from their entries",
}

// remedies holds the advice for each remedy. "TENANT", "JOB", "EXECUTION", "SHARD" and "ROW" are replaced.
var remedies = map[storagev1.Remedy]string{
	storagev1.Remedy_REMEDY_DELETE_JOB: "delete the job with `carillon jobs delete --tenant TENANT JOB`, create it again if it is still " +
		"needed, and repair again",
	storagev1.Remedy_REMEDY_CREATE_JOB: "create the job again under the same id, delete it if it is no longer needed, and repair again",
	storagev1.Remedy_REMEDY_PAUSE_AND_RESUME_JOB: "run `carillon jobs pause --tenant TENANT JOB` and then " +
		"`carillon jobs resume --tenant TENANT JOB`",
	storagev1.Remedy_REMEDY_CANCEL_EXECUTION: "cancel the execution with `carillon executions cancel EXECUTION`, submit its work again " +
		"if it is still needed, and repair again",
	storagev1.Remedy_REMEDY_PURGE_DEAD_LETTER: "purge the dead letter with `carillon dead-letters purge EXECUTION`",
	storagev1.Remedy_REMEDY_DISCARD_ROW: "remove the row with `carillon cluster repair --shard SHARD --apply --discard ROW`; " +
		"until then do not change its job, because a node stops when it needs a row that it cannot read",
	storagev1.Remedy_REMEDY_RESTORE_BACKUP: "this cannot be repaired in place; restore a backup from before the damage",
}

// plan describes what was found, and what ApplyRepair would do about it.
func (e *examination) plan() *carillonv1.ShardRepair {
	shard, d := e.report.Shard, e.diagnosis
	p := &carillonv1.ShardRepair{
		Shard: shard, Healthy: e.report.Result == backend.VerifyOK && len(e.obstacles) == 0, MoreLosses: d.GetMoreLosses(),
	}
	if e.rebuild != nil {
		p.Planned = append(p.Planned, e.rebuild.step())
	}
	for _, c := range d.GetActions() {
		p.Planned = append(p.Planned, rowStep(c.Action, c.Count))
	}
	p.Planned = append(p.Planned, counterSteps(d.GetRecount())...)
	for _, loss := range slices.Concat(d.GetLosses(), e.scheduleLosses()) {
		p.Losses = append(p.Losses, describeLoss(shard, loss))
	}
	p.Losses = append(p.Losses, e.misplacedJobs()...)
	obstacles := slices.Clone(e.obstacles)
	p.NeedsDecision = e.isDisputed || len(p.Losses) > 0
	if !p.Healthy && len(p.Planned)+len(p.Losses) == 0 {
		// If nothing is in the way either, the problem is one that no step addresses, such as a job in the wrong shard.
		p.NeedsDecision = p.NeedsDecision || len(obstacles) == 0 && e.report.Result == backend.VerifyWrong
		obstacles = append(obstacles, e.report.Problems...)
	}
	for _, c := range d.GetWithheld() {
		obstacles = append(obstacles, fmt.Sprintf("the %s counter is %d but a recount finds %d; it is corrected once the losses are resolved",
			c.Name, c.Stored, c.Counted))
	}
	for _, text := range obstacles {
		p.Obstacles = append(p.Obstacles, strings.ToValidUTF8(text, "\uFFFD"))
	}
	return p
}

// scheduleLosses returns the cron jobs whose stored times differ from their schedule. Only a verification finds those, and only when
// nothing else is wrong.
func (e *examination) scheduleLosses() (losses []*storagev1.Loss) {
	if len(e.agreeing) == 0 || len(e.diagnosis.GetLosses()) > 0 {
		return nil
	}
	for _, v := range e.agreeing[0].Violations {
		if v.Rule == check.RuleSchedule {
			losses = append(losses, check.ScheduleLoss(v))
		}
	}
	return losses
}

// misplacedJobs returns the jobs that are stored in the wrong shard, where no request reaches them. Only a verification finds those.
func (e *examination) misplacedJobs() (losses []*carillonv1.DataLoss) {
	if len(e.agreeing) == 0 {
		return nil
	}
	for _, v := range e.agreeing[0].Violations {
		if v.Rule == check.RuleSlot {
			loss := check.ScheduleLoss(v)
			loss.Remedy = storagev1.Remedy_REMEDY_RESTORE_BACKUP
			losses = append(losses, describeLoss(e.report.Shard, loss))
		}
	}
	return losses
}

func describeLoss(shard uint32, loss *storagev1.Loss) *carillonv1.DataLoss {
	row := hex.EncodeToString(loss.Row.GetKey())
	names := strings.NewReplacer(
		"TENANT", usertext.ShellQuote(loss.Tenant), "JOB", usertext.ShellArgument(loss.JobId),
		"EXECUTION", usertext.ShellArgument(loss.ExecutionId),
		"SHARD", fmt.Sprint(shard), "ROW", row)
	return &carillonv1.DataLoss{
		Tenant: loss.Tenant, JobId: loss.JobId, ExecutionId: loss.ExecutionId, Row: row, Problem: loss.Problem,
		Advice: names.Replace(remedies[loss.Remedy]), Discardable: loss.Remedy == storagev1.Remedy_REMEDY_DISCARD_ROW,
	}
}

func (b *rebuild) step() *carillonv1.RepairStep {
	return &carillonv1.RepairStep{
		Kind: carillonv1.RepairStepKind_REPAIR_STEP_KIND_REBUILD_REPLICA, Node: b.node,
		Description: fmt.Sprintf("rebuild the replica on %s, which differs from %s", b.node, comparedWith(b.isStandby)),
	}
}

// comparedWith names the replicas that outvote a wrong one.
func comparedWith(isStandby bool) string {
	if isStandby {
		return "the voters"
	}
	return "the other two"
}

func rowStep(action storagev1.RowAction, rows uint64) *carillonv1.RepairStep {
	// A newer node may diagnose actions that have no description here.
	step := &carillonv1.RepairStep{
		Kind: carillonv1.RepairStepKind_REPAIR_STEP_KIND_DERIVE_ROWS, Description: cmp.Or(rowActions[action], action.String()), Rows: rows,
	}
	if action == storagev1.RowAction_ROW_ACTION_REMOVE_EXPIRY {
		step.Warning = "the rows that they refer to may have been lost: audit records, idempotency records, tasks or dead letters"
	}
	return step
}

func counterSteps(recount *storagev1.Recount) (steps []*carillonv1.RepairStep) {
	const kind = carillonv1.RepairStepKind_REPAIR_STEP_KIND_CORRECT_COUNTER
	for _, c := range recount.GetCounters() {
		step := &carillonv1.RepairStep{Kind: kind, Description: fmt.Sprintf(
			"correct the %s counter by %+d: it is %d, but a recount finds %d", c.Name, c.Counted-c.Stored, c.Stored, c.Counted)}
		if c.Stored > c.Counted {
			step.Warning = "unless losses that you have resolved explain this, rows may have been lost without another trace; " +
				"`carillon reconcile` finds missing occurrences, and a backup shows missing jobs"
		}
		steps = append(steps, step)
	}
	for _, u := range recount.GetUsage() {
		steps = append(steps, &carillonv1.RepairStep{Kind: kind, Description: fmt.Sprintf(
			"correct the usage of tenant %s by %+d pending jobs, %+d ready executions and %+d bytes",
			u.Tenant, u.PendingJobs, u.ReadyExecutions, u.StoredBytes)})
	}
	return steps
}

// tally collects the rows that Repair commands have changed.
type tally struct {
	discarded [][]byte
	actions   map[storagev1.RowAction]uint64
}

func (t *tally) add(row *storagev1.RepairRow) {
	if row.Action == storagev1.RowAction_ROW_ACTION_DISCARD {
		t.discarded = append(t.discarded, row.Key)
		return
	}
	if t.actions == nil {
		t.actions = map[storagev1.RowAction]uint64{}
	}
	t.actions[row.Action]++
}

// steps returns one step for each discarded row, and one for each other action.
func (t *tally) steps() (steps []*carillonv1.RepairStep) {
	for _, key := range t.discarded {
		steps = append(steps, &carillonv1.RepairStep{
			Kind: carillonv1.RepairStepKind_REPAIR_STEP_KIND_DISCARD_ROWS, Description: fmt.Sprintf("discard the row %+q", key), Rows: 1,
		})
	}
	for _, action := range slices.Sorted(maps.Keys(t.actions)) {
		steps = append(steps, rowStep(action, t.actions[action]))
	}
	return steps
}
