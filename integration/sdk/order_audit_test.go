//go:build sdks && applications

package sdk

import (
	"maps"
	"slices"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// clockSlack allows for the difference between the drill's clock and the times in a journal.
const clockSlack = 100 * time.Millisecond

// ledger returns the id of each row, by order and action.
func (d *orderDrill) ledger() map[string]map[string]string {
	rows, err := d.db.Query("SELECT order_id, action, id FROM ledger")
	check(d.t, err)
	defer rows.Close()
	ids := map[string]map[string]string{}
	for i := range d.placed {
		ids[orderID(i)] = map[string]string{}
	}
	for rows.Next() {
		var order, action, id string
		check(d.t, rows.Scan(&order, &action, &id))
		if ids[order][action] != "" {
			d.t.Errorf("%s: %s was applied twice", order, action)
		}
		ids[order][action] = id
	}
	check(d.t, rows.Err())
	return ids
}

func (d *orderDrill) verify() {
	counts := map[string]int{}
	for id, rows := range d.ledger() {
		a := d.readOrder(id, rows, counts)
		a.verifyAttempts()
		a.verifyLedger()
		a.verifyEntries()
	}
	if jobs := d.countJobs(); jobs != d.placed+counts["children"] {
		d.t.Errorf("there are %d jobs", jobs)
	}
	for _, what := range slices.Sorted(maps.Keys(counts)) {
		d.t.Logf("%5d %s", counts[what], what)
	}
	required := []string{
		"orders that gained the added step", "signals before their wait", "attempts with OUTCOME_LOST", "races won by the signal",
		"races won by the timer", "steps that succeeded in a retry", "steps with a recorded failure", "cancellations",
	}
	for _, shop := range orderShops {
		required = append(required, "steps recorded by "+shop.name, "steps committed but not recorded by "+shop.name)
	}
	for _, what := range required {
		if counts[what] == 0 {
			d.t.Errorf("the drill had no %s", what)
		}
	}
}

// orderAudit compares one order's plan, journal, ledger and bookings, and adds to counts.
type orderAudit struct {
	*orderDrill
	id     string
	plan   orderPlan
	ended  *carillonv1.Execution
	counts map[string]int
	// rows has the id of each action's row in the ledger.
	rows map[string]string
	// entries has all but the signal, by name.
	entries  map[string]*carillonv1.JournalEntry
	approval *carillonv1.JournalEntry
}

func (d *orderDrill) readOrder(id string, rows map[string]string, counts map[string]int) *orderAudit {
	a := &orderAudit{
		orderDrill: d, id: id, plan: planOf(id), ended: d.execution(id), counts: counts, rows: rows,
		entries: map[string]*carillonv1.JournalEntry{},
	}
	for _, entry := range d.journal(a.ended) {
		if entry.GetKind() != carillonv1.JournalKind_JOURNAL_KIND_SIGNAL {
			a.entries[entry.GetName()] = entry
			continue
		}
		a.approval = entry
		if a.entries["approved"] == nil {
			counts["signals before their wait"]++
		}
	}
	return a
}

func (a *orderAudit) errorf(format string, args ...any) {
	a.t.Helper()
	a.t.Errorf("%s (%s): "+format, append([]any{a.id, a.plan.name}, args...)...)
}

func (a *orderAudit) verifyAttempts() {
	want := carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
	if a.plan.cancelAt != "" {
		want = carillonv1.ExecutionState_EXECUTION_STATE_CANCELLED
	}
	if a.ended.GetState() != want || a.ended.GetError() != "" {
		a.errorf("it is %s: %s", record(a.ended), a.ended.GetError())
	}
	for _, at := range a.ended.GetAttempts() {
		a.counts["attempts with "+at.GetOutcome().String()]++
		if at.GetOutcome() == carillonv1.Outcome_OUTCOME_FAILED && !a.failedWithItsWorker(at) {
			a.errorf("a fault failed an attempt: %v", at)
		}
	}
}

// verifyLedger checks that the order has the effects of one branch. In a race, that is the branch of the earlier event.
func (a *orderAudit) verifyLedger() {
	want := a.plan.ledger
	if a.plan.approvalSeconds > 0 {
		timerEnd := a.entries["approval period"].GetDeadline().AsTime()
		if a.approval != nil && a.approval.GetCreateTime().AsTime().Before(timerEnd) {
			a.counts["races won by the signal"]++
		} else {
			a.counts["races won by the timer"]++
			want = refunded
		}
	}
	if a.ranIn(2, want[len(want)-1]) && a.plan.cancelAt == "" || a.ranIn(2, "notify") { // a cancellation may come before the added step
		want = append([]string{"notify"}, want...)
		if a.ranIn(1, "charge") {
			a.counts["orders that gained the added step"]++
		}
	}
	got := slices.DeleteFunc(slices.Sorted(maps.Keys(a.rows)), func(action string) bool { return slices.Contains(a.plan.optional, action) })
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		a.errorf("the ledger has %q, want %q\n%s\n%v", got, want, record(a.ended), a.journal(a.ended))
	}
	a.counts["effects"] += len(a.rows)
}

func (a *orderAudit) ranIn(version int, action string) bool {
	return slices.ContainsFunc(a.bookings.of(effect{a.id, action}), func(b booking) bool { return b.version == version })
}

// verifyEntries checks that the journal agrees with the ledger.
func (a *orderAudit) verifyEntries() {
	for action, row := range a.rows {
		name := map[string]string{"ship book": "parcel 0", "ship pen": "parcel 1"}[action]
		if name == "" {
			name = action
			if action == "refund" && a.entries["cleanup"] != nil {
				name = "cleanup"
			}
			a.verifyCalls(a.entries[name], a.bookings.of(effect{a.id, action}))
		}
		entry := a.entries[name]
		isDone := entry.GetState() == carillonv1.JournalState_JOURNAL_STATE_DONE
		mayLackResult := a.plan.cancelAt != "" && action != "refund" || a.plan.failsUntilRefund && action == "reserve"
		if isDone && string(entry.GetResult()) != row || !isDone && !mayLackResult {
			a.errorf("%s has the row %s and the entry %v", action, row, entry)
		}
	}
	for _, entry := range a.entries {
		switch {
		case entry.GetKind() == carillonv1.JournalKind_JOURNAL_KIND_CHILD:
			a.counts["children"]++
		case entry.GetKind() == carillonv1.JournalKind_JOURNAL_KIND_CANCELLATION:
			a.counts["cancellations"]++
		case entry.GetState() == carillonv1.JournalState_JOURNAL_STATE_FAILED:
			a.counts["steps with a recorded failure"]++
		case entry.GetFailures() > 0 && entry.GetState() == carillonv1.JournalState_JOURNAL_STATE_DONE:
			a.counts["steps that succeeded in a retry"]++
		}
	}
	if reserve := a.entries["reserve"]; a.plan.failsUntilRefund && reserve.GetFailures() != stepAttempts {
		a.errorf("the reservation did not use up its attempts: %v", reserve)
	}
	if settle := a.entries["settle"]; settle != nil {
		slept := settle.GetCreateTime().AsTime().Sub(a.entries["return period"].GetCreateTime().AsTime())
		if slept < returnPeriod {
			a.errorf("it slept for only %v", slept)
		}
	}
}

// verifyCalls checks that a step's function was not called after its outcome was recorded, and that it succeeded at most once in an
// attempt. entry is nil if a cancellation came before the recording.
func (a *orderAudit) verifyCalls(entry *carillonv1.JournalEntry, calls []booking) {
	end := entry.GetFinishTime()
	if end != nil && calls[len(calls)-1].time.After(end.AsTime().Add(clockSlack)) {
		a.errorf("a function was called after %v: %+v", entry, calls)
	}
	calls = slices.DeleteFunc(slices.Clone(calls), func(b booking) bool { return b.hasFailed })
	for i, b := range calls {
		if i > 0 && b.Attempt <= calls[i-1].Attempt && !entry.GetTimedOut() {
			a.errorf("a function succeeded twice in an attempt: %+v", calls)
		}
		if i < len(calls)-1 || entry.GetState() != carillonv1.JournalState_JOURNAL_STATE_DONE {
			a.counts["steps committed but not recorded by "+b.shop]++
			continue
		}
		a.counts["steps recorded by "+b.shop]++
		if entry.GetFailures() == 0 && b.Attempt != entry.GetAttempt() {
			a.errorf("attempt %d recorded a step whose calls are %+v", entry.GetAttempt(), calls)
		}
	}
}
