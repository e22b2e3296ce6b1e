package sim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/startup"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// maxTurnsInFlight is the number of replica loop iterations (turns) that may be waiting for a disk sync at once.
const maxTurnsInFlight = 4

var errDisk = errors.New("input/output error")

// node is one simulated machine. It keeps its name, but gets a new store id when its disk is wiped.
type node struct {
	c    *cluster
	name string
	// region is empty without Config.Regions.
	region string

	// store is the disk's UUID, engine holds its contents, and boots counts the node's starts with this disk.
	store  string
	engine *store.Memory
	boots  uint64
	// history is the disk's state for detecting rollbacks.
	history diskHistory
	// core is nil while the node is down. life increases with every start and stop, which cancels the events and tasks of
	// the previous life.
	core *replica.Core
	life int
	// pausedUntil is when the current pause ends. offset is the error of the node's disciplined clock.
	pausedUntil, offset int64
	// frozen holds the events that fell due during the pause. frozenAt is when the pause began, or 0 after it.
	frozen   []func()
	frozenAt int64
	// syncDelay is the longest time that a sync takes. failed means that the disk returns only errors, and full that it does
	// so until space is freed.
	syncDelay    int64
	failed, full bool
	// slowSync is the fixed time of a sync, or 0, and slowSyncEnds is when the last such sync ends. linkDelay is added to the latency
	// between this node and any other.
	slowSync, slowSyncEnds, linkDelay int64
	// lost is set when the node is gone permanently.
	lost bool

	// turnDue is set while a loop iteration is scheduled. waits holds the iterations waiting for a sync, oldest first.
	turnDue bool
	waits   []replica.Turn
	// former holds each replica's previous configuration.
	former map[uint32]formerConf
	// before holds the replicas' configurations from before the last loop iteration, and placed the log index of each of an
	// iteration's commands.
	before map[uint32]replica.Conf
	placed map[*storagev1.Command]uint64

	// shards is the newest map that the node knows, and joinedWith the one that was published when it got its disk.
	shards     *shard.LiveMap
	joinedWith *shard.Map
	// splits is nil without Config.Splits.
	splits *splitStore
	// archiver is nil without Config.Archive.
	archiver *archiver

	placement placementState
	// heard is when each other store's last heartbeat arrived.
	heard    map[string]int64
	watchdog *watchdog
	// dispatcher is the node's dispatcher.
	dispatcher *dispatcher
	routing    *routing
	paths      peer.PathTable
	// leaderships has an entry for each shard that the node leads.
	leaderships map[uint32]*leadership
	permits     *asker
	// evaluator evaluates cron schedules. Each start may upgrade or downgrade its time zone data, as a new binary would.
	evaluator expand.Evaluator
}

func newNode(c *cluster, name string) *node {
	n := &node{c: c, name: name}
	n.newDisk(c.plane.newStore(name))
	return n
}

// newDisk gives the node an empty disk.
func (n *node) newDisk(uuid string) {
	n.store, n.engine, n.boots, n.history = uuid, store.OpenMemory(), 0, diskHistory{}
	n.joinedWith = n.c.plane.published
}

func (n *node) up() bool { return n.core != nil }

// live reports whether the node is up and not stalled.
func (n *node) live() bool { return n.core != nil && n.pausedUntil <= n.c.now }

// clockMS is the node's disciplined clock.
func (n *node) clockMS() int64 { return epochMS + (n.c.now+n.offset)/millisecond }

// rows returns a reader of a shard's current rows, including unsynced writes.
func (n *node) rows(shard uint32) *store.Reader { return store.NewReader(n.engine, shard) }

// after runs do on the node after d, unless the process has ended by then. If the node is stalled, do runs when it resumes.
func (n *node) after(d int64, do func()) {
	life := n.life
	var run func()
	run = func() {
		switch {
		case n.life != life || n.core == nil:
		case n.pausedUntil > n.c.now:
			n.frozen = append(n.frozen, run)
		default:
			do()
		}
	}
	n.c.after(d, run)
}

// freeze stalls the node for the given time.
func (n *node) freeze(length int64) {
	n.frozenAt, n.pausedUntil = n.c.now, n.c.now+length
	n.c.after(length, n.thaw)
}

// thaw runs the events that were deferred while the node was stalled.
func (n *node) thaw() {
	if n.pausedUntil > n.c.now {
		return
	}
	if n.up() && n.frozenAt != 0 {
		n.c.model.stoodStill(n, n.c.now-n.frozenAt)
	}
	n.frozenAt = 0
	due := n.frozen
	n.frozen = nil
	for _, run := range due {
		run()
	}
}

// awake reads the clock to detect a stall, as the replica loop does.
func (n *node) awake() { n.core.Awake(n.clockMS()) }

// every runs do on the node at intervals of d.
func (n *node) every(d int64, do func()) {
	n.after(d, func() {
		do()
		n.every(d, do)
	})
}

// start boots the node from its disk. If the disk is full, the node stays down and retries later.
func (n *node) start() {
	if n.core != nil || n.lost {
		return
	}
	if n.full && n.c.trouble {
		n.c.after(second, n.start)
		return
	}
	n.failed, n.full = false, false
	m, states, err := n.openDisk()
	if err != nil {
		n.c.fail("%s: start: %w", n.name, err)
		return
	}
	n.shards = shard.NewLiveMap(m)
	n.boots++
	n.life++
	for i := range states {
		n.c.checks.loaded(n, &states[i])
	}
	cfg := n.c.replicaSettings()
	cfg.Store, cfg.OpenMachine = n.store, n.openMachine
	cfg.OnRead = func(shard uint32) {
		n.dispatcher.real.NoteRead(shard)
		n.dispatcher.look()
	}
	core, err := replica.New(cfg, n.beginRun(), states)
	if err != nil {
		n.c.fail("%s: start: %w", n.name, err)
		return
	}
	n.core, n.turnDue, n.waits = core, false, nil
	n.syncDelay, n.pausedUntil, n.frozenAt = 2*millisecond, 0, 0
	n.awake()
	n.former, n.before, n.placed = map[uint32]formerConf{}, map[uint32]replica.Conf{}, map[*storagev1.Command]uint64{}
	n.evaluator = n.c.evaluator()
	n.heard, n.leaderships = map[string]int64{}, map[uint32]*leadership{}
	n.watchdog = newWatchdog(n)
	n.permits = &asker{n: n}
	n.dispatcher = newDispatcher(n)
	n.routing, n.paths = newRouting(n), peer.PathTable{}
	n.placement = newPlacement()
	n.c.logf("%s starts as %s, boot %d", n.name, n.store, n.boots)
	n.c.plane.joined(n)
	n.every(50*millisecond, n.core.Stagger)
	n.after(n.c.between(1, 100*millisecond), func() { n.every(100*millisecond, n.tick) })
	if n.c.cfg.Splits {
		n.startSplits()
	}
	if n.c.cfg.Archive {
		n.startArchiver(cfg.ArchiveLogBytes)
	}
	n.poke()
}

// openDisk checks and opens the disk as a real node does, and returns the last map that has survived on it and its replicas.
func (n *node) openDisk() (*shard.Map, []replica.ReplicaState, error) {
	starting := startup.Node{Name: n.name, IsClustered: len(n.c.peers) > 1, Dir: n.store}
	stored, err := starting.Inspect(n.engine)
	if err != nil {
		return nil, nil, err
	}
	if err := replica.FinishRemovals(n.engine); err != nil {
		return nil, nil, err
	}
	m := cmp.Or(stored.Map, n.joinedWith)
	states, _, err := starting.LoadReplicas(n.engine, m)
	return m, states, err
}

// openMachine opens a shard's state machine, wrapped so that the model sees every entry.
func (n *node) openMachine(shard uint32, rows rows.Reader) replica.Machine {
	return &machine{n: n, shard: shard, inner: fsm.Open(shard, rows)}
}

// end stops the node as a crash would. Of the unsynced commits, only the first keep survive.
func (n *node) end(keep int) {
	n.c.report.Counts[CommitLost] += n.engine.Unsynced() - keep
	n.engine = n.engine.Crash(keep)
	n.core = nil
	n.life++
}

// crash stops the node and restarts it after down microseconds.
func (n *node) crash(down int64) {
	n.c.logf("%s crashes", n.name)
	n.end(n.c.rng.IntN(n.engine.Unsynced() + 1))
	n.c.after(down, n.start)
}

// tick runs every 100 ms. It advances raft's timers, detects unreachable peers and runs the leaders' background work.
func (n *node) tick() {
	n.awake()
	n.core.Tick()
	n.watchdog.tick()
	for _, other := range n.c.peers {
		if other == n {
			continue
		}
		hasSent := other.live() || other.up() && other.watchdog.sent.at > n.heard[other.store]
		if hasSent && n.c.net.open(other, n) && !n.c.chance(20) {
			n.heard[other.store] = n.c.now
			n.watchdog.received[other.store] = other.watchdog.sent
			n.routing.heartbeat(other)
		}
		n.core.Suspect(other.store, n.watchdog.suspects(other.store))
	}
	n.routing.checkPeers()
	if !n.c.cfg.NoRelays {
		n.searchPaths()
	}
	for _, shard := range n.c.everyShard {
		if l := n.leaderships[shard]; l != nil {
			l.decide()
		}
	}
	n.poke()
}

// poke schedules a loop iteration if there is work to do.
func (n *node) poke() {
	if n.turnDue || n.core == nil || !n.core.HasWork() && !n.dispatcher.canPlan() {
		return
	}
	n.turnDue = true
	n.after(n.c.between(20, 300), n.turn)
}

// turn runs one iteration of the replica loop.
func (n *node) turn() {
	n.turnDue = false
	if n.core.InFlight() >= maxTurnsInFlight {
		return // the next completed sync schedules another iteration
	}
	if n.dispatcher.plan(); !n.core.HasWork() {
		return
	}
	if n.c.chance(2000) {
		n.c.count(CrashedBeforeSync)
		n.crash(n.c.downtime())
		return
	}
	truncated := n.core.Counters().TruncatedBytes
	for _, shard := range n.c.everyShard {
		if at, ok := n.core.Inspect(shard); ok {
			n.before[shard] = at.Conf
		}
	}
	if n.c.cfg.Archive {
		n.archiver.beforeTurn()
	}
	n.awake()
	turn, err := n.core.Turn(n.clockMS())
	if err != nil {
		n.stopped(err)
		return
	}
	for _, shard := range n.c.everyShard {
		if at, ok := n.core.Inspect(shard); ok && !sameConf(n.before[shard], at.Conf) {
			n.former[shard] = formerConf{n.before[shard], at.Commit}
		}
	}
	if n.c.cfg.Archive {
		n.archiver.afterTurn()
	}
	if n.core.Counters().TruncatedBytes > truncated {
		n.c.count(LogTruncated)
	}
	n.core.CheckNewIDs() // prechecks the job ids of one entry; the others are applied without that optimization
	n.carryOut(turn)
}

// stopped handles a disk failure: all waiting callers receive an error, and the process ends.
func (n *node) stopped(err error) {
	if !errors.Is(err, errDisk) {
		n.c.fail("%s: %w", n.name, err)
		return
	}
	n.c.logf("%s stops: %v", n.name, err)
	for _, d := range n.core.Abandon() {
		d.Deliver()
	}
	n.end(n.c.rng.IntN(n.engine.Unsynced() + 1))
	n.c.after(n.c.downtime(), n.start)
}

// carryOut acts on the output of a loop iteration: it sends messages and snapshots, starts the sync and delivers results.
func (n *node) carryOut(turn replica.Turn) {
	core := n.core
	for _, v := range turn.Verifies {
		n.look(v)
	}
	n.c.checks.sent(n, turn.Frames)
	for _, f := range turn.Frames {
		n.c.net.send(n, f)
	}
	for _, req := range turn.Snapshots {
		n.sendSnapshot(req)
	}
	if n.core != core {
		return // its disk failed
	}
	for _, in := range turn.Installs {
		n.after(n.c.between(millisecond, 50*millisecond), func() { n.install(in) })
	}
	for _, a := range turn.Applies {
		n.apply(a)
	}
	for _, rows := range turn.Aborts {
		if err := rows.Abort(); err != nil {
			n.c.fail("%s: abort import: %w", n.name, err)
		}
	}
	if turn.Wait != nil {
		if len(n.waits) == 0 {
			n.watchdog.syncBegan = n.c.now
		}
		n.waits = append(n.waits, turn)
		n.history.syncBegun()
		n.after(n.syncTime(), n.sync)
	}
	for _, e := range turn.Events {
		n.observe(e)
	}
	n.c.checks.worked(n)
	for _, d := range turn.Results {
		d.Deliver()
	}
	if !n.isApplying() {
		clear(n.placed)
	}
	if n.core == core {
		n.poke()
	}
}

// apply runs an Apply and reports it after separate delays, so that any other event can precede its commit or follow it.
func (n *node) apply(a *replica.Apply) {
	longest := int64(300)
	if n.c.chance(20) {
		longest = 50 * millisecond
	}
	n.after(n.c.between(10, longest), func() {
		n.c.count(AppliedOutsideLoop)
		a.Run()
		n.after(n.c.between(10, longest), func() {
			n.core.ApplyDone(a)
			n.poke()
		})
	})
}

// isApplying reports whether the results of an Apply are outstanding.
func (n *node) isApplying() bool {
	return n.up() && slices.ContainsFunc(n.c.everyShard, func(shard uint32) bool {
		at, _ := n.core.Inspect(shard)
		return at.Applying
	})
}

// sync completes the disk sync of the oldest waiting loop iteration.
func (n *node) sync() {
	turn := n.waits[0]
	n.waits = n.waits[1:]
	n.watchdog.synced()
	if err := turn.Wait(); err != nil {
		n.stopped(err)
		return
	}
	n.history.syncDone()
	if n.c.chance(2000) {
		n.c.count(CrashedAfterSync)
		n.crash(n.c.downtime())
		return
	}
	n.core.SyncDone(turn.Seq)
	n.poke()
}

// observe handles an event from this node's replicas.
func (n *node) observe(e replica.Event) {
	switch e.Kind {
	case replica.LeaseWanted:
		n.c.count(Elected)
		n.c.checks.elected(n, e)
		n.after(n.c.between(millisecond, 100*millisecond), func() { n.acquire(e.Shard, e.Term) })
	case replica.Established:
		n.c.logf("%s leads shard %d at term %d", n.name, e.Shard, e.Term)
		n.c.checks.established(n, e)
		n.leaderships[e.Shard] = newLeadership(n, e.Shard, e.Term)
		n.dispatcher.real.Takeover(e.Shard, e.Term)
		n.dispatcher.look()
	case replica.SteppedDown:
		n.stepDown(e.Shard)
	case replica.Applied:
		if l := n.leaderships[e.Shard]; l != nil {
			l.applied(e.Effects)
		}
	case replica.Sealed:
		n.splits.sealed(e)
	case replica.Changed:
		n.c.count(ConfChanged)
		n.changed(e)
	}
}

// stepDown stops the background work and dispatching for a shard that the node no longer leads.
func (n *node) stepDown(shard uint32) {
	delete(n.leaderships, shard)
	n.dispatcher.real.StepDown(shard)
	n.dispatcher.look()
}

// acquire asks the control plane to record a leadership.
func (n *node) acquire(shard uint32, term uint64) {
	defer n.poke()
	grants, err := n.c.plane.acquire(n, control.LeaderClaim{Shard: shard, Epoch: term})
	switch {
	case err != nil: // the replica gets no response and asks again
	case grants.Held:
		n.core.LeaseHeld(shard, term)
	default:
		n.core.HigherEpoch(shard, grants.Standing.Epoch)
	}
}

// leads reports whether the node is the established leader of a shard.
func (n *node) leads(shard uint32) bool {
	if !n.up() {
		return false
	}
	at, ok := n.core.Inspect(shard)
	return ok && at.Established
}

// byStore returns the node that has a store, or nil if the store is lost.
func (c *cluster) byStore(uuid string) *node {
	for _, n := range c.nodes {
		if n.store == uuid {
			return n
		}
	}
	return nil
}

// downtime returns a random time for a node to stay down.
func (c *cluster) downtime() int64 {
	if c.rng.IntN(4) == 0 {
		return c.between(second, 12*second)
	}
	return c.between(10*millisecond, second)
}

func (n *node) String() string { return fmt.Sprintf("%s (%s)", n.name, n.store) }
