package sim

import (
	"cmp"
	"container/heap"
	crand "crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/route"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// Virtual time is in microseconds since the start of a run.
const (
	microsecond = int64(1)
	millisecond = 1000 * microsecond
	second      = 1000 * millisecond

	// epochMS is the true time at which every run begins.
	epochMS = 1_800_000_000_000
	// clockLimit is the largest error of a node's disciplined clock, in either direction.
	clockLimit = 200 * millisecond
)

// wideNodes is the number of nodes, and of shards, in a wide run.
const wideNodes = 9

// Config describes a run.
type Config struct {
	Seed uint64
	// Steps is the number of events during which faults are injected. The run then continues until all work has finished.
	Steps int
	// Quiet disables fault injection.
	Quiet bool
	// Standstills occasionally pauses all nodes at once. Like every other option, it changes the run that a seed produces.
	Standstills bool
	// Rollbacks restores disks from earlier copies.
	Rollbacks bool
	// StartLevel is the state machine level of the new cluster. It is raised to bound.MaxLevel during the run. 0 means bound.MaxLevel.
	// Below bound.BaseLevel, an old release stores jobs first, and then all its nodes are killed.
	StartLevel uint32
	// SmallLimits replaces production settings with tiny ones, so that a short run truncates logs and fills caches and queues.
	SmallLimits bool
	// Saturated adds surges of jobs to the workload. Dispatchers treat any load as congestion, have shorter delays, and are
	// busy most of the time.
	Saturated bool
	// Restore destroys the cluster halfway through the steps, restores it from a backup and releases it from quarantine.
	Restore bool
	// Damage removes derived rows and corrupts counters on all replicas, which an operator then repairs.
	Damage bool
	// NoRelays leaves a cut link cut, as if no path around it could be found.
	NoRelays bool
	// Splits starts with one or two shards, which an operator splits repeatedly. Some of the splits are cancelled.
	Splits bool
	// Archive makes the replicas hold their logs for an archive, whose uploads fail now and then.
	Archive bool
	// Regions runs six nodes in two regions, between which an operator switches over. It excludes Restore.
	Regions bool
	// Workflows adds sequences and workflows to the workload.
	Workflows bool
	// journals adds jobs with durable steps, signals and children.
	journals bool
	// isWide runs nine nodes with nine shards. It excludes Splits and Regions.
	isWide bool
	// isSingle runs one node, which keeps its disk. It excludes Regions and isWide.
	isSingle bool
	Faults   Faults
	// Log receives a line for each notable event. It may be nil.
	Log io.Writer
}

// Faults are deliberate bugs. A test turns one on to prove that the checks detect it.
type Faults struct {
	Replica  replica.Faults
	Dispatch dispatch.Faults
	Route    route.Faults
	// StaleTokenAccepted accepts a completion whatever its fencing token.
	StaleTokenAccepted bool
	// LowWaterAhead writes the low-water mark of the timers a second too high.
	LowWaterAhead bool
	// LeasesExpireInOutage expires leases at their deadlines even if an outage kept workers from extending them.
	LeasesExpireInOutage bool
	// FollowerReadsUnasked lets followers serve reads without asking the leader for the read index.
	FollowerReadsUnasked bool
	// InstantLost makes the cron evaluator skip an occurrence.
	InstantLost bool
	// PermitsOutliveLimits keeps permits valid after a queue's limits have changed.
	PermitsOutliveLimits bool
	// RowLost makes one node's disk silently lose a job's row before each verification.
	RowLost bool
	// RollbackUnchecked admits a disk that was restored from an earlier copy.
	RollbackUnchecked bool
	// KeyHolderMissed makes a create overlook the job that holds its unique or debounce key.
	KeyHolderMissed bool
	// KeyedReceiptLost forgets the result of a create with a unique or debounce key.
	KeyedReceiptLost bool
	// QueueTimeoutIgnored ignores the attempt timeouts of queues.
	QueueTimeoutIgnored bool
	// TaskSkipsLeases makes bulk tasks overlook running executions.
	TaskSkipsLeases bool
	// ReleaseSkipsReady makes a release from quarantine overlook ready executions.
	ReleaseSkipsReady bool
	// StandbysVote promotes standbys like any other learner.
	StandbysVote bool
	// SwitchoverEndsEarly ends a switchover when the new voters are desired, instead of when they are published.
	SwitchoverEndsEarly bool
	// SequenceIgnored creates the jobs of a sequence as ordinary jobs.
	SequenceIgnored bool
	// LastStepLost makes a run end without its last step.
	LastStepLost bool
	// StepOrderIgnored makes a step wait only for the first step that it comes after.
	StepOrderIgnored bool
	// ParallelismIgnored starts all items of a step at once.
	ParallelismIgnored bool
	// RequeueRepeatsItems makes a requeue take successful items for failed ones.
	RequeueRepeatsItems bool
	// backlogIgnored keeps the clock for missed jobs running while a leader postpones spills.
	backlogIgnored bool
	// stepResultLost records durable steps without their values.
	stepResultLost bool
	// gatherEndsEarly resumes a parent when the first of its children ends.
	gatherEndsEarly bool
}

// Report summarizes a run.
type Report struct {
	Seed uint64
	// Steps is the total number of events, and VirtualMS the virtual time that passed.
	Steps     int
	VirtualMS int64
	// Trace is a hash of all events in order.
	Trace  uint64
	Counts [Kinds]int
	// laterCounts continues Counts for the kinds from Kinds on.
	laterCounts [allKinds - Kinds]int
	// commands counts the accepted commands by their field number in storagev1.Command.
	commands [256]int
	// LedMS is the time from the end of fault injection until every shard was served, and EndedMS until all work had
	// finished.
	LedMS, EndedMS int64
}

// event is an action scheduled for a virtual time.
type event struct {
	at  int64
	seq uint64
	do  func()
}

// agenda is a heap of events. Events with the same time run in the order in which they were scheduled.
type agenda []event

func (a agenda) Len() int { return len(a) }
func (a agenda) Less(i, j int) bool {
	return a[i].at < a[j].at || a[i].at == a[j].at && a[i].seq < a[j].seq
}
func (a agenda) Swap(i, j int) { a[i], a[j] = a[j], a[i] }
func (a *agenda) Push(x any)   { *a = append(*a, x.(event)) }
func (a *agenda) Pop() any {
	last := len(*a) - 1
	e := (*a)[last]
	(*a)[last] = event{}
	*a = (*a)[:last]
	return e
}

// cluster holds the whole state of a run. Only one event or task runs at a time, so nothing in this package needs a lock.
type cluster struct {
	cfg    Config
	rng    *rand.Rand
	logger *slog.Logger
	report Report
	now    int64
	seq    uint64
	agenda agenda
	trace  xxhash.Digest
	err    error
	// trouble is set while faults are injected, and busy while producers create jobs.
	trouble, busy bool
	// lull is set while the faults pause for a split.
	lull *lull
	// troubleUntil is the time of the latest event during which trouble was set.
	troubleUntil int64
	// backingUp is set until the cluster is restored. Like a real backup, it lets a split run up to its seal.
	backingUp bool
	// level is the highest state machine level that every node supports.
	level uint32
	// oldReleaseEndMS is the true time by which the nodes of an old release had been killed, or 0.
	oldReleaseEndMS int64

	// layout is the true shard map, which changes when the first replica applies a seal. Each node routes by a map of its own.
	layout *shard.Map
	// everyShard lists the current and the retired shards in ascending order.
	everyShard []uint32

	nodes []*node
	// peers are the nodes, including those that were lost permanently.
	peers  []*node
	net    network
	plane  plane
	checks checks
	model  model
	crew   crew
	claims claimLedger

	scheduler scheduler
}

// Run simulates one seed and returns the first violated check as an error.
func Run(cfg Config) (report Report, err error) {
	defer repeatable(cfg.Seed)()
	c := newCluster(cfg)
	defer c.scheduler.close()
	defer func() {
		if p := recover(); p != nil {
			err = &panicked{fmt.Sprint(p), string(debug.Stack())}
		}
		c.report.VirtualMS, c.report.Trace = c.now/millisecond, c.trace.Sum64()
		report = c.report
	}()
	return c.report, c.play()
}

// repeatable makes crypto/rand deterministic until undo is called.
func repeatable(seed uint64) (undo func()) {
	was := crand.Reader
	var key [32]byte
	binary.BigEndian.PutUint64(key[:], seed)
	crand.Reader = rand.NewChaCha8(key)
	return func() { crand.Reader = was }
}

// panicked is a panic in the code under test or in the simulation.
type panicked struct{ value, stack string }

func (p *panicked) Error() string { return "panic: " + p.value + "\n" + p.stack }

// ours reports whether the panic is a runtime error, which is attributed to the simulation itself.
func (p *panicked) ours() bool { return strings.Contains(p.value, "runtime error") }

func newCluster(cfg Config) *cluster {
	c := &cluster{
		cfg: cfg, rng: rand.New(rand.NewPCG(cfg.Seed, 2)), logger: slog.New(slog.DiscardHandler), layout: firstMap(cfg), busy: true,
		net: network{cut: map[[2]string]bool{}}, checks: newChecks(), claims: claimLedger{}, report: Report{Seed: cfg.Seed},
	}
	c.level = cmp.Or(cfg.StartLevel, bound.MaxLevel)
	c.plane, c.everyShard = newPlane(c.layout), c.shardIDs()
	c.trace.Reset()
	c.model = newModel(c)
	c.crew = crew{c: c, paused: map[string]bool{}, homes: map[string]string{}}
	return c
}

func (c *cluster) play() error {
	nodes := 3 + int(c.cfg.Seed%3)
	if c.cfg.Regions {
		nodes = regionNodes
	} else if c.cfg.isWide {
		nodes = wideNodes
	} else if c.cfg.isSingle {
		nodes = 1
	}
	if err := c.form(nodes); err != nil {
		return err
	}
	c.plane.start(c)
	if c.runsOldRelease() {
		c.playOldRelease()
	}
	c.trouble = !c.cfg.Quiet
	c.upgrade()
	c.crew.start()
	if c.cfg.Splits || c.cfg.Regions {
		c.beginLull()
	}
	if c.cfg.Regions {
		c.after(c.between(second, 3*second), c.operateRegions)
	}
	if c.cfg.Splits {
		c.after(c.between(2*second, 3*second), c.crew.operateSplits)
	}
	if c.trouble {
		c.after(second, c.upset)
	}
	if c.trouble && c.cfg.Standstills {
		c.after(c.between(2*second, 6*second), c.pauseAll)
	}
	if c.trouble && c.cfg.Rollbacks {
		c.after(second/2, c.backUp)
	}
	for c.backingUp = c.cfg.Restore && !c.cfg.Regions; c.report.Steps < c.cfg.Steps && c.err == nil; c.step() {
		if c.backingUp && c.report.Steps >= c.cfg.Steps/2 {
			c.backingUp = !c.disaster()
		}
	}
	if c.err == nil {
		c.settle()
	}
	return c.err
}

// step runs the next event, and then the tasks that it has unblocked.
func (c *cluster) step() {
	e := heap.Pop(&c.agenda).(event)
	if c.now = e.at; c.trouble {
		c.troubleUntil = c.now
	}
	c.report.Steps++
	c.note(uint64(e.at), e.seq)
	e.do()
	c.scheduler.run()
}

// after schedules do to run in d microseconds.
func (c *cluster) after(d int64, do func()) {
	c.seq++
	heap.Push(&c.agenda, event{at: c.now + max(d, 1), seq: c.seq, do: do})
}

// between returns a random number from low to high, inclusive.
func (c *cluster) between(low, high int64) int64 { return low + c.rng.Int64N(high-low+1) }

// chance returns true once in n times while faults are injected, and otherwise false.
func (c *cluster) chance(n int) bool { return c.trouble && c.lull == nil && c.rng.IntN(n) == 0 }

// note adds numbers to the trace.
func (c *cluster) note(numbers ...uint64) {
	var b [8]byte
	for _, v := range numbers {
		binary.BigEndian.PutUint64(b[:], v)
		_, _ = c.trace.Write(b[:]) // never fails
	}
}

func (c *cluster) count(k Kind) { *c.report.counter(k)++ }

// trueMS returns the simulated Unix time in milliseconds, without any node's clock error.
func (c *cluster) trueMS() int64 { return epochMS + c.now/millisecond }

func (c *cluster) fail(format string, args ...any) {
	if c.err == nil {
		c.err = fmt.Errorf("at %d ms, step %d: "+format, append([]any{c.now / millisecond, c.report.Steps}, args...)...)
	}
}

func (c *cluster) logf(format string, args ...any) {
	if c.cfg.Log != nil {
		fmt.Fprintf(c.cfg.Log, "%9.3f "+format+"\n", append([]any{float64(c.now) / float64(millisecond)}, args...)...)
	}
}

// form creates and starts a cluster of count nodes. The shards are initially placed on the first three, unless the run is wide.
func (c *cluster) form(count int) error { return c.formWith(count, "n", store.OpenMemory()) }

// formWith is form for nodes whose names have a prefix, and shards that start with the rows on a disk.
func (c *cluster) formWith(count int, prefix string, disk *store.Memory) error {
	c.nodes = nil
	for i := range count {
		c.nodes = append(c.nodes, newNode(c, fmt.Sprintf("%s%d", prefix, i+1)))
	}
	c.peers = slices.Clone(c.nodes)
	first := c.nodes[:min(count, 3)]
	if c.cfg.isWide {
		first = c.nodes
	}
	seed := control.Seed{ClusterID: clusterID, Shards: len(c.shardIDs())}
	for _, n := range first {
		seed.Stores = append(seed.Stores, n.store)
	}
	if err := c.plane.bootstrap(seed); err != nil {
		return err
	}
	if c.cfg.Regions {
		if err := c.setRegions(); err != nil {
			return err
		}
	}
	for _, s := range c.plane.view.Wanted {
		for _, r := range s.Replicas {
			c.checks.created(c, uint32(s.ID), r.RID, r.Store)
		}
	}
	for _, n := range first {
		n.engine = disk.Crash(0)
		if err := replica.Bootstrap(n.engine, seedsOf(c.plane.view.Wanted, n.store)); err != nil {
			return err
		}
	}
	for _, n := range c.nodes {
		n.start()
	}
	return c.err
}

// seedsOf returns the initial replicas of a store.
func seedsOf(wanted []control.Shard, store string) (seeds []replica.Seed) {
	for _, s := range wanted {
		seed := replica.Seed{Shard: s.ID}
		for _, r := range s.Replicas {
			seed.Voters = append(seed.Voters, r.RID)
			if r.Store == store {
				seed.ID = r.RID
			}
		}
		if seed.ID != 0 {
			seeds = append(seeds, seed)
		}
	}
	return seeds
}
