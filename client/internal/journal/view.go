package journal

import (
	"cmp"
	"slices"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The server's limits for a journal.
const (
	maxEntries = 2000
	maxBytes   = 8 << 20
)

// record is what an attempt knows about one name.
type record struct {
	name string
	// entry is nil until the name is stored.
	entry *carillonv1.JournalEntry
	// pendingAt is an order up to which the entry is known not to have finished.
	pendingAt uint32
	// isOverdue is set for a loaded sleep or wait that may have ended. The server finishes one only when it is asked for it.
	isOverdue bool
	// isRequested is set once the handler has used the name, and isTaken while it must not use it again.
	isRequested, isTaken bool
	// failedAfter is the value of Attempt.begun when the handler received the failure of the step.
	failedAfter int
	// err is the recorded error of a step without a policy.
	err *stepError
	// branch is that of the call that has the name.
	branch *Branch
	// wasReleased is set once the handler has received its own outcome, and isAwaited once it has asked for the result of the child.
	wasReleased, isAwaited bool
	// poll is the latest poll that named the entry.
	poll *poll
}

func (r *record) isFinished() bool { return r.entry != nil && !isPending(r.entry) }

func (r *record) hasFailed() bool {
	state := r.entry.GetState()
	return state == carillonv1.JournalState_JOURNAL_STATE_FAILED || state == carillonv1.JournalState_JOURNAL_STATE_CANCELLED
}

func (r *record) isEffect() bool {
	kind := r.entry.GetKind()
	return kind == carillonv1.JournalKind_JOURNAL_KIND_RUN || kind == carillonv1.JournalKind_JOURNAL_KIND_CHILD
}

func isPending(entry *carillonv1.JournalEntry) bool {
	return entry.GetState() == carillonv1.JournalState_JOURNAL_STATE_PENDING
}

// view is an attempt's copy of its journal.
type view struct {
	records map[string]*record
	// interruption is the cancellation with the names of its calls, once those are recorded.
	cancellation, interruption *carillonv1.JournalEntry
	// seen has the positions and finish orders of the known entries. The server gives out each number once, so an entry that is not
	// known to have finished did not take any of these.
	seen map[uint32]bool
	// lastOrder is the highest that the server has reported, and loadedOrder is the one that it reported with the loaded entries.
	lastOrder, loadedOrder uint32
	// unrequested has the loaded outcomes that the handler is still expected to request, earliest first.
	unrequested []*record
	// failed has the loaded failures, and old the loaded entries that an SDK up to 0.5.0 has added.
	failed, old            []*record
	freeEntries, freeBytes int
	// mustSuspend is set if a failed child has been requeued, so that only a replay can receive its outcome.
	mustSuspend bool
	// serverTime is the server's clock at readAt.
	serverTime, readAt time.Time
	// hasChanged is set once the attempt has added or finished an entry.
	hasChanged bool
}

func newView() view {
	return view{records: map[string]*record{}, seen: map[uint32]bool{}, freeEntries: maxEntries, freeBytes: maxBytes}
}

func (v *view) record(name string) *record {
	r := v.records[name]
	if r == nil {
		r = &record{name: name}
		v.records[name] = r
	}
	return r
}

func (v *view) load(entries []*carillonv1.JournalEntry, status *carillonv1.JournalStatus) {
	v.loadedOrder = status.GetLastOrder()
	for _, entry := range entries {
		kind := entry.GetKind()
		if kind == carillonv1.JournalKind_JOURNAL_KIND_CANCELLATION {
			v.addCancellation(entry)
			continue
		}
		r := v.add(entry)
		r.pendingAt = v.loadedOrder
		isWait := kind == carillonv1.JournalKind_JOURNAL_KIND_SLEEP || kind == carillonv1.JournalKind_JOURNAL_KIND_WAIT
		r.isOverdue = isWait && isPending(entry)
		if r.hasFailed() {
			v.failed = append(v.failed, r)
		}
		if !entry.GetRecordsFailures() {
			v.old = append(v.old, r)
		}
		if firstOrder(entry) > 0 {
			v.unrequested = append(v.unrequested, r)
		}
	}
	slices.SortFunc(v.unrequested, func(a, b *record) int { return cmp.Compare(firstOrder(a.entry), firstOrder(b.entry)) })
	v.update(status)
}

// firstOrder returns the order of the outcome of the call that owns an entry's name, or 0 if it has none yet.
func firstOrder(entry *carillonv1.JournalEntry) uint32 {
	if entry.GetKind() == carillonv1.JournalKind_JOURNAL_KIND_CHILD {
		return entry.GetPosition()
	}
	return entry.GetFinishOrder()
}

// add stores an entry from a response. Responses may overtake each other, so a finished entry is never replaced.
func (v *view) add(entry *carillonv1.JournalEntry) *record {
	r := v.record(entry.GetName())
	if r.entry == nil { // an estimate for servers that send no status
		v.freeEntries--
		v.freeBytes -= len(entry.GetName()) + len(entry.GetResult())
	}
	v.seen[entry.GetPosition()], v.seen[entry.GetFinishOrder()] = true, true
	if r.isFinished() {
		return r
	}
	r.entry, r.err = entry, recordedError(entry)
	if r.err != nil { // the handler received it before it was recorded
		entry.FinishOrder = r.err.order
	}
	return r
}

func (v *view) addCancellation(entry *carillonv1.JournalEntry) {
	v.cancellation = entry
	v.seen[entry.GetPosition()], v.seen[entry.GetFinishOrder()] = true, true
	if len(entry.GetInterrupted()) > 0 {
		v.interruption = entry
	}
}

// update applies the status of a response, after its entries.
func (v *view) update(status *carillonv1.JournalStatus) {
	if status == nil {
		return
	}
	if c := status.GetCancellation(); c != nil {
		v.addCancellation(c)
	}
	if status.GetLastOrder() >= v.lastOrder {
		v.lastOrder, v.mustSuspend = status.GetLastOrder(), status.GetMustSuspend()
		v.freeEntries, v.freeBytes = int(status.GetFreeEntries()), int(status.GetFreeBytes())
		v.serverTime, v.readAt = status.GetTime().AsTime(), time.Now()
	}
}

// isKnownBefore reports whether the attempt would know if r had finished before the given order.
func (v *view) isKnownBefore(r *record, order uint32) bool {
	for r.pendingAt+1 < order && v.seen[r.pendingAt+1] {
		r.pendingAt++
	}
	return r.pendingAt+1 >= order || r.isFinished()
}

// hasUnrequestedBefore reports whether a loaded outcome precedes the given order and has not been requested.
func (v *view) hasUnrequestedBefore(order uint32) bool {
	for len(v.unrequested) > 0 && v.unrequested[0].isRequested {
		v.unrequested = v.unrequested[1:]
	}
	return len(v.unrequested) > 0 && firstOrder(v.unrequested[0].entry) < order
}

// skipBefore stops expecting requests for the outcomes that precede the given order.
func (v *view) skipBefore(order uint32) {
	for v.hasUnrequestedBefore(order) {
		v.unrequested = v.unrequested[1:]
	}
}

// untilDeadline returns the time left until an entry's deadline, on the server's clock.
func (v *view) untilDeadline(entry *carillonv1.JournalEntry) time.Duration {
	return entry.GetDeadline().AsTime().Sub(v.serverTime.Add(time.Since(v.readAt)))
}
