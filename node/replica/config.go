package replica

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// Limits that do not depend on the machine.
const (
	// maxEntryCommands and maxEntryBytes limit the commands that are batched into one entry.
	maxEntryCommands = 512
	maxEntryBytes    = 256 << 10
	// sheddableTurnBytes is roughly how much new work all shards together admit in one turn. It takes 10 to 20 ms on
	// the machine described in docs/performance.md, so claims and completions never wait long for a turn to end. After
	// quietMS without any of those, the limit rises to sheddableOnlyTurnBytes, because larger entries are cheaper.
	sheddableTurnBytes     = 256 << 10
	sheddableOnlyTurnBytes = 1 << 20
	quietMS                = 1000
	// MaxCommandBytes is the maximum size of one command: a payload of 1 MiB plus its metadata. A command larger than
	// maxEntryBytes gets an entry to itself.
	MaxCommandBytes = 1<<20 + 64<<10
	// minLaneBytes is the smallest default of Config.QueueBytes.
	minLaneBytes = 8 << 20
	// maxTurnsInFlight is how many turns may wait for their syncs at once.
	maxTurnsInFlight = 4
	// maxWaitingReads bounds the reads that wait for a shard's read index.
	maxWaitingReads = 4096
)

// Durations in ticks of TickInterval.
const (
	// TickInterval is how often Tick must be called while NeedsTick reports true.
	TickInterval = 100 * time.Millisecond

	electionTicks = 10
	// heartbeatTicks is the interval of raft heartbeats. A failed leader is detected by its node's heartbeats, not by
	// these. All leaders on a store send theirs on the same tick, so that an idle store rarely wakes its peers.
	heartbeatTicks = 3
	// leaseWaitTicks is how long a new leader waits for the control plane before it continues on raft's authority
	// alone.
	leaseWaitTicks = 3
	// leaseRetryTicks is how often a degraded leader requests its lease again.
	leaseRetryTicks = 10
	// campaignTicks is how long a group's only voter waits after giving up leadership before it campaigns again.
	campaignTicks = 3
	// yieldRetryTicks is the time between two attempts to yield a leadership. It exceeds the timeout of a transfer, so that commands
	// are served in between.
	yieldRetryTicks = 2 * electionTicks
	// overdueSyncTicks is how long a sync may be pending before the store's election timers pause.
	overdueSyncTicks = electionTicks / 2
	// quietTicks is how long after its last write a store counts as idle.
	quietTicks = 10
	// readTicks is how long a follower waits for a read index.
	readTicks = 20
	// learnerReadRetryTicks is how long a learner waits before it repeats a request for one. It may be in another region.
	learnerReadRetryTicks = 5
)

// Config holds the settings for New and NewHost. Store, Logger and OpenMachine are required.
type Config struct {
	// Store is this store's name, as used in LeaderStart commands, frames and leader hints.
	Store string
	// OpenMachine creates a shard's state machine from its rows.
	OpenMachine func(shard uint32, rows rows.Reader) Machine
	Logger      *slog.Logger
	// Cache holds recently written and explicitly retained rows of all shards. If nil, nothing is cached.
	Cache *store.Cache

	// Patience returns a command's maximum queue delay, which also classifies it. Zero marks a command that already
	// accepted work depends on, such as a claim or completion; these go first. A positive duration marks sheddable new
	// work, which is rejected with ErrOverloaded if the oldest new work in the queue has waited longer than that. If
	// nil, no command counts as new work.
	Patience func(*storagev1.Command) time.Duration
	// UrgentPatience is the smallest Patience at which new work counts as urgent and may use the reserve while
	// capacity is limited; see Core.SetRoom. If 0, no work is urgent.
	UrgentPatience time.Duration
	// QueueCommands and QueueBytes limit one shard's queued commands, separately for new and for accepted work.
	// StoreQueueBytes limits the queued commands of all shards together. If QueueBytes is 0, a shard gets an equal
	// share of that, but at least 8 MiB.
	QueueCommands   int
	QueueBytes      int
	StoreQueueBytes int
	// LogBytes is the total log size of all shards above which the largest log is truncated, at most up to its applied
	// index. On a small volume, NewHost scales it and LogTailBytes down.
	LogBytes uint64
	// LogTailBytes is the total log size above which entries that every replica is known to have are truncated. The
	// smaller it is, the more entries are deleted before the engine flushes them. If 0, it equals LogBytes. At most 2 MiB
	// per shard are used.
	LogTailBytes uint64
	// CatchUpLogBytes limits the entries that all shards together keep, beyond those budgets, for replicas that are
	// being rebuilt from snapshots. The default is 4 GiB.
	CatchUpLogBytes uint64
	// ArchiveLogBytes limits the entries that all shards together keep, beyond those budgets, until they are archived; see
	// Core.Archived. If 0, none are kept.
	ArchiveLogBytes uint64
	// LogCacheBytes limits the entries that all shards together keep in memory for peers that are catching up.
	LogCacheBytes uint64
	// CopyRows limits the rows that one call of Core.CopyPiece copies. The default is 250.
	CopyRows int
	// DeferWrites lets a follower collect committed entries until the next tick, or until they amount to about this many row
	// writes. From about HandOffWrites, entries are applied outside the turn; see Turn.Applies. If they are 0, New does neither and
	// NewHost uses 8,192 and 128.
	DeferWrites, HandOffWrites int

	// ReadAhead is called with the keys that a newly proposed entry will read, so that they can be prefetched. All
	// shards share the loop, which therefore must not wait for the disk. ReadAhead must not block, and may be nil.
	ReadAhead func(shard uint32, key []byte)
	// OnRead is called at a shard's leader when a voter, including the leader itself, starts a linearizable read. It must not
	// block or call the Core, and may be nil.
	OnRead func(shard uint32)
	Hooks  Hooks
	Faults Faults
}

// Machine is a shard's state machine: fsm.Machine, or a small one in simulations. A shard can be split only if its Machine
// also has the Meta method of fsm.Machine. The Machines of different shards may run concurrently.
type Machine interface {
	// Apply applies the entry at index and returns one result per command. It must be a function of state and entry.
	Apply(s rows.State, index uint64, e *storagev1.Entry) ([]result.Result, result.Effects)
}

// Hooks receive measurements as they are taken. Turn and Entry are called on the goroutine that runs the turns, and
// Sync on the one that waits for syncs. Any of them may be nil.
type Hooks struct {
	// Turn receives the duration of a turn, excluding the wait for its sync.
	Turn func(time.Duration)
	// Sync receives how long a turn took to become durable.
	Sync func(time.Duration)
	// Entry receives the size of a proposed entry.
	Entry func(commands, bytes int)
}

// Faults are deliberate bugs. A test enables one to prove that its checks detect it. Production never sets them.
type Faults struct {
	// ReplyBeforeSync treats appends as durable before they are.
	ReplyBeforeSync bool
	// AppliedIndexApart commits the applied index in a batch of its own, after the state it belongs to.
	AppliedIndexApart bool
	// IdempotencyApart commits idempotency records in a batch of their own, after the writes that they protect.
	IdempotencyApart bool
	// TruncateByIndexAlone keeps local entries at the indexes that a leader sends, even if their terms differ.
	TruncateByIndexAlone bool
	// ReusedReplicaID allows a replica to be created with an id that has been removed.
	ReusedReplicaID bool
	// AmnesiacVoter accepts a replica's messages from any store, so that a wiped store that returns under its old
	// replica id counts toward a majority.
	AmnesiacVoter bool
	// NoFencing treats messages of past terms as current and hides higher terms from a leader, so that a deposed
	// leader continues and is still obeyed.
	NoFencing bool
	// SplitSkipsDeletes stops mirroring deletions once a split's copy has been verified.
	SplitSkipsDeletes bool
	// SplitKeepsStaleCopy keeps a split's copy when a snapshot replaces the parent's rows.
	SplitKeepsStaleCopy bool
	// FirstLevel replaces bound.BaseLevel in the first entry of a leadership, unless it is 0.
	FirstLevel uint32
	// SealedParentReads lets Core.ReadIndex succeed on a sealed shard.
	SealedParentReads bool
	// HoldIgnored truncates entries that are held for the archive.
	HoldIgnored bool
}

// withDefaults returns c with defaults in place of zero values.
func (c Config) withDefaults() Config {
	setDefault(&c.QueueCommands, 8192)
	setDefault(&c.StoreQueueBytes, 64<<20)
	setDefault(&c.LogBytes, 64<<20)
	setDefault(&c.LogTailBytes, c.LogBytes)
	setDefault(&c.CatchUpLogBytes, 4<<30)
	setDefault(&c.LogCacheBytes, 32<<20)
	setDefault(&c.CopyRows, copyPieceRows)
	if c.Cache == nil {
		c.Cache = store.NewCache(0)
	}
	return c
}

func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// laneBytes returns the capacity of each lane of a shard's queue, on a store with the given number of replicas.
func (c *Config) laneBytes(replicas int) int {
	if c.QueueBytes != 0 {
		return c.QueueBytes
	}
	return max(minLaneBytes, c.StoreQueueBytes/replicas)
}

func (c *Config) maxDelay(cmd *storagev1.Command) time.Duration {
	if c.Patience == nil {
		return 0
	}
	return c.Patience(cmd)
}

// Validate returns an error that names the first invalid field.
func (c Config) Validate() error {
	switch {
	case c.Store == "":
		return errors.New("config: Store is empty")
	case c.OpenMachine == nil:
		return errors.New("config: OpenMachine is nil")
	case c.Logger == nil:
		return errors.New("config: Logger is nil")
	case c.QueueCommands < 0:
		return fmt.Errorf("config: QueueCommands is %d", c.QueueCommands)
	case c.DeferWrites < 0 || c.DeferWrites > maxLagWrites:
		return fmt.Errorf("config: DeferWrites is %d, outside 0 to %d", c.DeferWrites, maxLagWrites)
	case c.HandOffWrites < 0:
		return fmt.Errorf("config: HandOffWrites is %d", c.HandOffWrites)
	case c.CopyRows < 0:
		return fmt.Errorf("config: CopyRows is %d", c.CopyRows)
	case c.QueueBytes != 0 && c.QueueBytes < MaxCommandBytes:
		return fmt.Errorf("config: QueueBytes is %d, below one command's %d", c.QueueBytes, MaxCommandBytes)
	case c.StoreQueueBytes != 0 && c.StoreQueueBytes < MaxCommandBytes:
		return fmt.Errorf("config: StoreQueueBytes is %d, below one command's %d", c.StoreQueueBytes, MaxCommandBytes)
	}
	return nil
}
