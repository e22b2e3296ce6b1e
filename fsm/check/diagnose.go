package check

import (
	"bytes"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A repair has two halves. [Diagnose] reads a snapshot, may take long, and names the
// rows to repair. The Repair command examines each named row again and changes it only
// if the same fix is still needed, so an outdated or repeated command is harmless.
//
// Counters cannot be rechecked in a bounded entry. They are corrected by the difference
// that the snapshot showed, which other commands preserve because they change a counter
// together with its rows. A repair does not preserve it, so Meta.repairs counts the
// repairs, and a correction applies only at the count that its snapshot had.

const (
	// maxDiagnosedRows limits the rows that one diagnosis names. It is as many timers as a
	// leader keeps in memory for a shard, so that lowering the low-water mark announces
	// all that it needs.
	maxDiagnosedRows = 1 << 16
	// MaxLosses limits the losses that one diagnosis lists.
	MaxLosses = 1000
)

// Diagnose checks a snapshot of a shard, as [Shard] does, and sorts the violations into
// those that a Repair command can fix and those that need a person. The caller checks r
// for I/O errors afterwards. Beyond the memory of Check, it keeps only its result.
func Diagnose(r rows.Reader) *storagev1.Diagnosis { return DiagnoseWithin(r, maxDiagnosedRows) }

// DiagnoseWithin makes a diagnosis that names at most maxRows rows.
func DiagnoseWithin(r rows.Reader, maxRows int) *storagev1.Diagnosis {
	d := &diagnosis{
		deriver: deriver{r: r, meta: &storagev1.Meta{Level: 1}}, maxRows: maxRows, result: &storagev1.Diagnosis{},
		actions: map[storagev1.RowAction]uint64{}, listed: map[lossKey]bool{}, movedRetries: map[keys.Identity]bool{},
	}
	if value, ok := r.Get(keys.Meta()); ok && d.meta.UnmarshalVT(value) != nil {
		d.lose(d.lossOf(Violation{Rule: RuleRow, Key: keys.Meta(), Detail: "the row cannot be decoded"}))
		return d.result
	}
	d.result.Level = d.meta.Level
	d.recount()
	var indexes []Violation
	Shard(r, func(v Violation) {
		// A retry's index row is judged last, when it is known whether its timer was found.
		if v.Rule == RuleTimer && len(v.Key) > 0 && v.Key[0] == keys.KindRetrying && len(indexes) < maxRows {
			indexes = append(indexes, v)
		} else {
			d.classify(v)
		}
	})
	for _, v := range indexes {
		if id, _ := keys.ParseExecution(v.Key, keys.KindRetrying); !d.movedRetries[id] {
			d.classify(v)
		}
	}
	d.listRows()
	d.listCounters()
	return d.result
}

// diagnosis is the state of one call of Diagnose.
type diagnosis struct {
	deriver
	maxRows int
	result  *storagev1.Diagnosis

	// counted holds the recounted gauges. retryTimers counts the retrying executions
	// themselves, whereas counted.Retrying counts their index rows.
	counted     storagev1.Meta
	retryTimers uint64
	// lateLeases are the lease-end timers that are later than any lease can last.
	lateLeases []lateLeaseTimer

	// first and second are the rows to repair; see listRows.
	first, second []*storagev1.RepairRow
	actions       map[storagev1.RowAction]uint64
	// recountsParked is set if a fix adds or removes a parked row.
	recountsParked bool
	// recountsStalled is set if a fix may change the head of a sequence.
	recountsStalled bool
	movedRetries    map[keys.Identity]bool

	listed map[lossKey]bool
	// jobsLost is set if any loss concerns the rows of jobs.
	jobsLost bool
}

type lateLeaseTimer struct {
	key         []byte
	first, last uint64
	named       bool
}

// recount counts the rows behind each gauge.
func (d *diagnosis) recount() {
	each := func(kind byte, fn func(key, value []byte)) {
		rows.ScanKind(d.r, kind, func(key, value []byte) bool {
			fn(key, value)
			return true
		})
	}
	c := &d.counted
	for _, kind := range [...]byte{keys.KindReady, keys.KindLeased, keys.KindRetrying, keys.KindHeld, keys.KindDead, keys.KindParked} {
		each(kind, func(key, value []byte) { *rows.GaugeOf(c, key, value)++ })
	}
	each(keys.KindJob, func(_, value []byte) {
		if state, ok := rows.JobStateIn(value); ok && state != storagev1.JobState_JOB_STATE_DELETED {
			c.Jobs++
		}
	})
	each(keys.KindSequence, func(key, value []byte) {
		if gauge := rows.GaugeOf(c, key, value); gauge != nil {
			*gauge++
		}
	})
	each(keys.KindTimer, d.countTimer)
}

func (d *diagnosis) countTimer(key, value []byte) {
	switch keys.TimerKindOf(key) {
	case keys.TimerOneShot:
		d.counted.Waiting++
	case keys.TimerRetry:
		d.retryTimers++
		if rows.IsSuspendedRow(value) {
			d.counted.Suspended++
		}
	case keys.TimerLeaseEnd:
		t, ok := keys.ParseTimer(key)
		if last, _ := rows.DecodeU64(value); ok && t.AtMS > d.meta.ClockMs+bound.MaxLeaseMS && len(d.lateLeases) < bound.MaxBatch {
			d.lateLeases = append(d.lateLeases, lateLeaseTimer{key: bytes.Clone(key), first: t.First, last: last})
		}
	default:
	}
}

// classify turns a violation into a row to repair, a loss, or both.
func (d *diagnosis) classify(v Violation) {
	value, ok := d.r.Get(v.Key)
	if !ok {
		d.lose(d.lossOf(v))
		return
	}
	if v.Rule == RuleCounter && (v.Key[0] == keys.KindMeta || v.Key[0] == keys.KindPermit) {
		return // see listCounters
	}
	if loss := d.tracedLoss(v, value); loss != nil {
		d.lose(loss)
		if f := d.suspension(v.Key); f.Needed() {
			d.name(v, f)
		}
		return
	}
	if v.Rule == RuleLease && v.Key[0] == keys.KindLeased && d.nameLateTimer(v.Key) {
		return
	}
	if f := d.fix(v.Rule, v.Key, value); f.Needed() {
		d.name(v, f)
		return
	}
	d.lose(d.lossOf(v))
}

// nameLateTimer reports whether a lease is covered by a late timer, and names that timer.
func (d *diagnosis) nameLateTimer(leased []byte) bool {
	fencing, _ := rows.DecodeU64(leased[1:])
	for i := range d.lateLeases {
		if t := &d.lateLeases[i]; t.first <= fencing && fencing <= t.last {
			if !t.named {
				t.named = true
				d.name(Violation{Rule: RuleLease, Key: t.key}, Fix{Action: storagev1.RowAction_ROW_ACTION_LEASE_TIMER})
			}
			return true
		}
	}
	return false
}

// name adds a row to those to repair.
func (d *diagnosis) name(v Violation, f Fix) {
	list := &d.second
	if isTimerRemoval(f.Action) {
		list = &d.first
	}
	named := &storagev1.RepairRow{Key: v.Key, Rule: v.Rule, Action: f.Action}
	if n := len(*list); n > 0 && (*list)[n-1].Action == f.Action && bytes.Equal((*list)[n-1].Key, v.Key) {
		return // one fix for several violations
	}
	d.actions[f.Action]++
	if len(*list) < d.maxRows {
		*list = append(*list, named)
	}
	if id, _ := keys.IdentityIn(v.Key); f.Action == storagev1.RowAction_ROW_ACTION_RETRY_TIMER && len(d.movedRetries) < d.maxRows {
		d.movedRetries[id] = true
	}
	if tenant, jobID, ok := keys.ParseJob(v.Key, keys.KindJob); ok && f.Action == storagev1.RowAction_ROW_ACTION_JOB_TIMER {
		j, _ := d.job(tenant, jobID)
		d.recountsParked = d.recountsParked || j.GetParked()
	}
	d.recountsParked = d.recountsParked || v.Key[0] == keys.KindParked
	d.recountsStalled = d.recountsStalled || v.Rule == RuleSequence
}

func isTimerRemoval(action storagev1.RowAction) bool {
	return action == storagev1.RowAction_ROW_ACTION_REMOVE_TIMER || action == storagev1.RowAction_ROW_ACTION_SUSPEND_TIMER
}

// listRows puts the removals of timers first. Other fixes can lower the low-water mark,
// and an orphaned timer that then fired would stop every replica. So would a release task
// that met the rows of a lost job, which is why releases wait until losses are resolved.
func (d *diagnosis) listRows() {
	if d.jobsLost {
		const release = storagev1.RowAction_ROW_ACTION_RELEASE
		d.second = slices.DeleteFunc(d.second, func(row *storagev1.RepairRow) bool { return row.Action == release })
		delete(d.actions, release)
	}
	rows := append(d.first, d.second...)
	d.result.Rows = rows[:min(len(rows), d.maxRows)]
	for _, action := range slices.Sorted(maps.Keys(d.actions)) {
		d.result.Actions = append(d.result.Actions, &storagev1.RowActionCount{Action: action, Count: d.actions[action]})
	}
}

// listCounters lists the corrections of gauges and of tenants' usage. It omits the gauges
// of rows that are about to be repaired. While jobs have lost data, a gauge that is too
// high is evidence of that and is withheld.
func (d *diagnosis) listCounters() {
	recount := &storagev1.Recount{Repairs: d.meta.Repairs, Usage: d.usageCorrections()}
	recountsRetrying := d.actions[storagev1.RowAction_ROW_ACTION_RETRY_TIMER]+d.actions[storagev1.RowAction_ROW_ACTION_REMOVE_RETRY_INDEX] > 0
	for _, g := range rows.GaugesOf(d.meta) {
		c := &storagev1.CounterCorrection{Name: g.Name, Stored: int64(*g.Value), Counted: int64(*rows.GaugeNamed(&d.counted, g.Name))}
		switch {
		case c.Stored == c.Counted, g.Value == &d.meta.Retrying && recountsRetrying, g.Value == &d.meta.Parked && d.recountsParked:
		case g.Value == &d.meta.StalledSequences && d.recountsStalled:
		case c.Stored > c.Counted && d.jobsLost:
			d.result.Withheld = append(d.result.Withheld, c)
		default:
			recount.Counters = append(recount.Counters, c)
		}
	}
	if len(recount.Counters)+len(recount.Usage) > 0 {
		d.result.Recount = recount
	}
}

func (d *diagnosis) usageCorrections() (corrections []*storagev1.UsageCorrection) {
	stored := rows.CountedUsage(d.r)
	counted := rows.MeasureUsage(d.r, stored, func() bool { return true })
	for _, tenant := range slices.Sorted(maps.Keys(stored)) {
		by := counted[tenant]
		if by.Add(rows.UsageOf(stored[tenant]), -1); by != (rows.Usage{}) && len(corrections) < bound.MaxRepairRows {
			corrections = append(corrections, &storagev1.UsageCorrection{
				Tenant: tenant, Era: stored[tenant].Era, PendingJobs: by.PendingJobs, ReadyExecutions: by.ReadyExecutions,
				StoredBytes: by.StoredBytes,
			})
		}
	}
	return corrections
}
