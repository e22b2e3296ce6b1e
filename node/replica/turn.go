package replica

import (
	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// Turn is the output of one turn, which is one iteration of the store's loop. It lists what the caller of Core.Turn
// must do next.
type Turn struct {
	// Seq numbers the turns.
	Seq uint64
	// Wait blocks until the turn is durable, after which the caller must call Core.SyncDone(Seq). It is nil if there
	// is nothing to wait for. The Wait functions must be called in the order of their turns.
	Wait func() error
	// Wrote is true if the turn wrote anything, whether or not it is synced.
	Wrote bool
	// Frames are to be sent now.
	Frames []Frame
	// Events must be handled in order, and before Results are delivered.
	Events  []Event
	Results []Delivery
	// Snapshots are the snapshots to send. Installs and Aborts are received snapshots to install and to discard. None
	// of this work should run on the goroutine that runs the turns.
	Snapshots []SnapshotRequest
	Installs  []Install
	Aborts    []store.Import
	// Verifies are requests to verify rows in their current state. Take a snapshot of the engine for each before the
	// next turn, and before running Applies.
	Verifies []Verify
	// Applies must each be run, and then passed to Core.ApplyDone. There are none unless Config.HandOffWrites is set.
	Applies []*Apply
	// More is true if another turn already has work to do.
	More bool
}

// Delivery is an outcome to pass to a waiting caller, such as that of Propose or ReadIndex.
type Delivery struct {
	done   func(result.Result, error)
	read   func(error)
	result result.Result
	err    error
}

// Deliver invokes the caller's callback.
func (d Delivery) Deliver() {
	if d.read != nil {
		d.read(d.err)
		return
	}
	d.done(d.result, d.err)
}

// EventKind is the type of an Event.
type EventKind uint8

const (
	// LeaseWanted means that raft has elected this replica. The caller should record Term as the shard's epoch in the
	// control plane, and report the result with LeaseHeld or HigherEpoch. Without a response, the leader soon
	// continues in degraded mode and repeats the event.
	LeaseWanted EventKind = iota + 1
	// Established means that the replica now serves requests, in Term.
	Established
	// SteppedDown means that the leadership of Term has ended. WasEstablished is true if it had served requests.
	SteppedDown
	// Applied means that an established leader has applied an entry. Effects describes the changes.
	Applied
	// Changed means that the group has reached Conf, the desired configuration of generation Gen, and that every voter
	// has it on disk. Replicas that are not in it may now be removed.
	Changed
	// Sealed means that the shard has been split and serves no more requests. Every replica emits it once after each start of the
	// Core. A leader emits SteppedDown first, and no later leadership of the shard is reported.
	Sealed
)

// Event describes something that happened to a shard.
type Event struct {
	Kind    EventKind
	Shard   uint32
	Term    uint64
	Effects *result.Effects

	WasEstablished bool

	Gen  uint64
	Conf Conf

	Split SplitStatus
}

// Counters are a store's cumulative statistics. They never decrease.
type Counters struct {
	Turns, Syncs                      uint64
	EntriesProposed, CommandsProposed uint64
	EntriesApplied                    uint64
	BytesProposed, TruncatedBytes     uint64
	Ambiguous, LeadershipsGained      uint64
	// Refused counts the commands that were rejected without being proposed. Shed counts those among them for which a
	// queue was full or its delay too long.
	Refused, Shed uint64
	// These count the snapshots that this store was asked to send, has installed, and has received but did not need.
	SnapshotsAsked, SnapshotsInstalled, SnapshotsRefused uint64
	// CatchUpsAbandoned counts the times that the entries after a snapshot lost their protection, because they outgrew
	// Config.CatchUpLogBytes or their replica stopped responding.
	CatchUpsAbandoned uint64
	// HoldsDropped counts the times that a replica stopped keeping its entries for the archive.
	HoldsDropped uint64
	// Events are those of the applied entries that this process proposed. Each event of a cluster is counted on one store only.
	Events fsm.Totals
	// Rows counts the reads and writes of a Host's state machines, including those of replicas that have since been
	// removed.
	Rows store.Counters
}

// outbox collects the output of the next turn.
type outbox struct {
	next     Turn
	counters Counters
	// broken is a fatal error that occurred between turns. Core.Turn returns it.
	broken error
}

func (o *outbox) emit(e Event) { o.next.Events = append(o.next.Events, e) }

// emitLeadership emits an event about r's current leadership, unless the shard is sealed.
func (o *outbox) emitLeadership(r *replica, e Event) {
	if !r.split.sealReported {
		e.Shard, e.Term = r.shard, r.lead.term
		o.emit(e)
	}
}

func (o *outbox) refuse(p shard.Command, err error) {
	o.counters.Refused++
	o.next.Results = append(o.next.Results, Delivery{done: p.Done, err: err})
}

func (o *outbox) deliverDone(done func(error), err error) {
	o.next.Results = append(o.next.Results, Delivery{read: done, err: err})
}

func (o *outbox) deliverAll(dones []func(error), err error) {
	for _, done := range dones {
		o.deliverDone(done, err)
	}
}

// noteStorageError is recoverStorageError for methods called between turns, in which raft may read the log to send
// entries to a peer. It saves the error, and the next turn fails with it.
func (o *outbox) noteStorageError() {
	switch p := recover().(type) {
	case nil:
	case *storageError:
		if o.broken == nil {
			o.broken = p
		}
	default:
		panic(p)
	}
}
