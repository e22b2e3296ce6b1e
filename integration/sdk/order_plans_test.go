//go:build sdks && applications

package sdk

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These are the examples' settings.
const (
	returnPeriod = 10 * time.Second
	stepAttempts = 5
)

// A moment is when the drill does something to an order. Besides these, it can be an action of the ledger, which means between its commit
// and its recording.
type moment string

const (
	whenPlaced moment = "when it is placed"
	// whenWaiting is once the order has lived through a fault, and newer orders have been placed.
	whenWaiting moment = "while it waits"
	// whenTimerEnds is within half a second of the end of the approval period.
	whenTimerEnds moment = "when its timer ends"
)

// orderPlan is what happens to an order, apart from the faults.
type orderPlan struct {
	name string
	// approvalSeconds is the timer that the signal races against. Default: a day.
	approvalSeconds    int
	secondItem         string
	signalAt, cancelAt moment
	declines           bool
	// failures says how many calls of each step fail after their commit. Two of them make the backoff long enough for a suspension, and so
	// for a replay. With failsUntilRefund, "reserve" would succeed in a replay that called it again.
	failures         map[string]int
	failsUntilRefund bool
	// ledger has the order's effects, unless its timer wins. It may also have the optional ones.
	ledger, optional []string
}

var (
	settled  = []string{"charge", "reserve", "ship book", "ship pen", "settle"}
	refunded = []string{"charge", "refund"}
	reserved = []string{"charge", "reserve", "refund"}
)

// orderPlans has a length that is not a multiple of three, because of placeOrders.
var orderPlans = []orderPlan{
	{name: "approved", signalAt: whenWaiting, ledger: settled},
	{name: "declined", signalAt: whenWaiting, declines: true, ledger: refunded},
	{name: "approved, with a timer that ends before the last replay", approvalSeconds: 5, signalAt: whenPlaced, ledger: settled},
	{name: "approved as the timer ends", approvalSeconds: 2, signalAt: whenTimerEnds, failures: map[string]int{"refund": 2}, ledger: settled},
	{name: "approved during its refund", approvalSeconds: 1, signalAt: "refund", failures: map[string]int{"refund": 2}, ledger: refunded},
	{name: "sold out", secondItem: "unicorn", signalAt: whenWaiting, ledger: refunded},
	{name: "reserved at the third attempt", signalAt: whenWaiting, failures: map[string]int{"reserve": 2}, ledger: settled},
	{name: "never reserved", signalAt: whenWaiting, failsUntilRefund: true, failures: map[string]int{"refund": 2}, ledger: reserved},
	{name: "cancelled during its charge", cancelAt: "charge", ledger: refunded},
	{name: "cancelled while it waits", cancelAt: whenWaiting, failures: map[string]int{"refund": 2}, ledger: refunded},
	{name: "cancelled during its reservation", signalAt: whenWaiting, cancelAt: "reserve", ledger: reserved},
	{
		name: "cancelled while it ships", signalAt: whenWaiting, cancelAt: "ship book",
		ledger: append([]string{"ship book"}, reserved...), optional: []string{"ship pen"},
	},
	{
		name: "cancelled during its refund", signalAt: whenWaiting, declines: true, cancelAt: "refund",
		failures: map[string]int{"refund": 2}, ledger: refunded,
	},
}

func orderID(i int) string { return fmt.Sprint("order-", i) }

func planOf(id string) orderPlan {
	i, _ := strconv.Atoi(strings.TrimPrefix(id, "order-")) // every id comes from orderID
	return orderPlans[i%len(orderPlans)]
}

// placeOrders also sends every third of the signals for waiting orders at once, which is usually before their wait.
func (d *orderDrill) placeOrders(count int) {
	for range count {
		id := orderID(d.placed)
		plan := planOf(id)
		items, seconds := []string{"book", cmp.Or(plan.secondItem, "pen")}, cmp.Or(plan.approvalSeconds, 86400)
		payload, err := json.Marshal(map[string]any{"order": id, "items": items, "approval_seconds": seconds})
		check(d.t, err)
		retry := &client.RetryPolicy{MaxAttempts: 10, MaxLost: 10} // all three kills of the workers may hit one step
		d.createKind(client.Job{ID: id, Payload: payload, Retry: retry, CleanupTimeout: time.Hour}, "fulfil")
		if plan.signalAt == whenPlaced || plan.signalAt == whenWaiting && d.placed%3 == 0 {
			d.answer(id)
		}
		d.placed++
	}
}

// decide signals or cancels the waiting orders below end, which repeats the early signals.
func (d *orderDrill) decide(end int) {
	for ; d.decided < end; d.decided++ {
		id := orderID(d.decided)
		if planOf(id).cancelAt == whenWaiting {
			await(d.t, id+" waits", func() bool {
				return slices.ContainsFunc(d.journal(d.execution(id)), func(e *carillonv1.JournalEntry) bool { return e.GetName() == "approved" })
			})
		}
		d.follow(id, whenWaiting)
	}
}

// react follows the plan of a booking's order, and reports whether the booking succeeds. It is safe for concurrent use.
func (d *orderDrill) react(b booking) (succeeds bool) {
	plan, calls := planOf(b.Order), len(d.bookings.of(b.effect))+1
	d.follow(b.Order, moment(b.Action))
	if plan.signalAt == whenTimerEnds && b.Action == "charge" && calls == 1 {
		d.lateSignals.Go(func() {
			d.awaitTimer(b.Order, rand.N(time.Second)-time.Second/2)
			d.answer(b.Order)
		})
	}
	if plan.failsUntilRefund && b.Action == "reserve" {
		return len(d.bookings.of(effect{b.Order, "refund"})) > 0
	}
	return calls > plan.failures[b.Action]
}

// awaitTimer returns at the recorded end of an order's approval period, plus an offset. Its requests may fail during a fault.
func (d *orderDrill) awaitTimer(id string, offset time.Duration) {
	var timer *carillonv1.JournalEntry
	await(d.t, "the timer of "+id+" ends", func() bool {
		if timer != nil {
			return time.Since(timer.GetDeadline().AsTime()) >= offset
		}
		job, _ := d.client.GetJob(d.t.Context(), &carillonv1.GetJobRequest{Id: id})
		for entry := range d.client.GetJournal(d.t.Context(), &carillonv1.GetJournalRequest{Id: job.GetLastRun().GetExecutionId()}) {
			if entry.GetName() == "approval period" {
				timer = entry
			}
		}
		return false
	})
}

// follow does what an order's plan has for a moment.
func (d *orderDrill) follow(id string, now moment) {
	if planOf(id).signalAt == now {
		d.answer(id)
	}
	if planOf(id).cancelAt == now {
		d.cancel(id)
	}
}

// answer sends an order its signal. One whose timer has won may have ended already.
func (d *orderDrill) answer(id string) {
	plan := planOf(id)
	req := &carillonv1.SignalJobRequest{Id: id, Name: "approved", Payload: fmt.Append(nil, !plan.declines)}
	_, err := d.client.SignalJob(d.t.Context(), req)
	if err != nil && (plan.approvalSeconds == 0 || !errors.Is(err, client.ErrFailedPrecondition)) {
		d.t.Errorf("signal %s: %v", id, err)
	}
}

func (d *orderDrill) cancel(id string) {
	job, err := d.client.GetJob(d.t.Context(), &carillonv1.GetJobRequest{Id: id})
	if err == nil {
		_, err = d.client.CancelExecution(d.t.Context(), &carillonv1.CancelExecutionRequest{Id: job.GetLastRun().GetExecutionId()})
	}
	if err != nil {
		d.t.Errorf("cancel %s: %v", id, err)
	}
}
