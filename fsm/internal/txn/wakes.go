package txn

import "github.com/carillon-scheduler/carillon/fsm/keys"

// workBytes is how much data counts as one unit of Tx.Work in Charge, so that MaxBatch units are about 1 MiB.
const workBytes = 1 << 10

// Charge counts the handling of one row of the given size as work.
func (tx *Tx) Charge(size int) { tx.ChargeBytes(workBytes + size) }

// ChargeBytes is Charge for a row that has already been counted as a small one.
func (tx *Tx) ChargeBytes(size int) { tx.Work += size / workBytes }

// Wakes queues the workflow runs and the heads of sequences that may be able to continue. It is empty between entries.
type Wakes struct {
	Tx     *Tx
	Timers *Timers

	queue    []keys.Identity
	isQueued map[keys.Identity]bool
}

// Request queues a keys.RunIdentity or the identity of a head, unless it is queued already.
func (w *Wakes) Request(id keys.Identity) {
	if w.isQueued == nil {
		w.isQueued = map[keys.Identity]bool{}
	}
	if !w.isQueued[id] {
		w.queue, w.isQueued[id] = append(w.queue, id), true
	}
}

// Next removes and returns the oldest request.
func (w *Wakes) Next() (id keys.Identity, ok bool) {
	if len(w.queue) == 0 {
		w.queue = nil
		return id, false
	}
	id, w.queue = w.queue[0], w.queue[1:]
	delete(w.isQueued, id)
	return id, true
}

// SetTimer leaves a wake to a later entry, and returns the time of its timer, which is already due.
func (w *Wakes) SetTimer(id keys.Identity) (atMS int64) {
	w.SetTimerAt(id, w.Tx.Stamp)
	return w.Tx.Stamp
}

// SetTimerAt schedules a wake.
func (w *Wakes) SetTimerAt(id keys.Identity, atMS int64) {
	w.Timers.Put(atMS, keys.ExecutionTimer(atMS, keys.TimerWake, &id), []byte{}, keys.TimerWake, "")
}

// DropTimer undoes SetTimerAt.
func (w *Wakes) DropTimer(id keys.Identity, atMS int64) {
	w.Timers.Drop(keys.ExecutionTimer(atMS, keys.TimerWake, &id))
}
