package dispatch

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/polls"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	sharding "github.com/carillon-scheduler/carillon/shard"
)

// Errors returned by Poll.
var (
	// ErrTooManyPolls means that Config.MaxPolls polls are already waiting. The caller should retry later.
	ErrTooManyPolls = errors.New("too many polls are waiting")
	// ErrInvalidPoll means that the request violates a limit that package rpc should have checked.
	ErrInvalidPoll = errors.New("invalid poll")
	// ErrClaimInUse means that a waiting poll has the same claim id but a different worker or maximum.
	ErrClaimInUse = errors.New("claim id is in use by another poll")
	// ErrInDoubt means that this node lost a shard's leadership while granting leases to the poll, so the outcome is
	// ambiguous. The shard's next leader knows whether they were granted; see Dispatcher.Held.
	ErrInDoubt = errors.New("a leader changed while it leased executions to this claim")
)

// Fixed limits.
const (
	// MaxLeasesPerPoll bounds PollRequest.Max.
	MaxLeasesPerPoll = 1000
	// MaxQueuesPerPoll bounds PollRequest.Queues.
	MaxQueuesPerPoll = 100
	// MaxInterest bounds the number of queues in which one node may register interest.
	MaxInterest = polls.MaxInterest
	// AskingPace is the minimum interval between permit exchanges.
	AskingPace = timing.MinExchangeInterval

	// roundLimit is the most executions that one round may claim or release, and the most timers that one command may fire.
	roundLimit = 1000
	// commandLimit bounds the number of claims in a round.
	commandLimit = 250
	// overrunDepth is the number of ready executions above which a congested queue has a backlog.
	overrunDepth = 1000
)

// Rows reads a shard's committed rows, for use by one goroutine. After an I/O error, reads find nothing and Err returns
// the error.
type Rows interface {
	rows.Reader
	// Together runs fn as a batch of reads. They are cheaper, but may miss rows committed after the batch began.
	Together(fn func())
	Err() error
}

// Host is the dispatcher's interface to the node that it runs in. ShardOf, Now and MayFire must be cheap, and must not
// take a lock that is held while the dispatcher is called.
type Host interface {
	// ProposeAll submits the commands to their shards' logs as one batch. The entries' timestamps must be no earlier
	// than Now at the time of the call. It must not block. Each Done is called exactly once: on the replica loop's
	// goroutine, or on the caller's if the command is rejected immediately. It may modify the slice.
	ProposeAll([]sharding.Command)
	// Rows returns a reader of the shard's committed rows. It must reflect every entry that has been passed to Applied.
	Rows(shard uint32) Rows
	// ShardOf returns the shard of a job.
	ShardOf(tenant, jobID string) uint32
	// Now returns the node's disciplined clock in Unix milliseconds.
	Now() int64
	// MayFire returns false while the clock guard has suspended firing.
	MayFire() bool
}

// Config configures a Dispatcher. A zero field selects its default.
type Config struct {
	// Horizon is how far ahead timers are kept in memory; half of it is loaded at a time. Default 60 s.
	Horizon time.Duration
	// MaxTimers bounds the due jobs that wait for a worker in memory; further ones become ready. A job with a long id or a flow of its
	// own counts as several. An eighth as many timers are loaded ahead of their time. Default 1,000,000.
	MaxTimers int
	// MaxReady bounds the ready keys, flows and tenants in memory. The rest stay in storage. Default 131,072.
	MaxReady int
	// MaxPolls bounds the waiting polls. Default 20,000.
	MaxPolls int
	// Tick is the period in which due timers are collected so that they fire together. It is rounded down to
	// milliseconds. The default of 1 ms fires every timer as it falls due.
	Tick time.Duration
	// SlowTick replaces Tick while few timers fall due. It should be a multiple of Tick, which is the default. ClockStands turns it off.
	SlowTick time.Duration
	// Grace is how long a due timer waits for a poll, provided that its queue was polled within the last second or has
	// a poll waiting on another node, which is sent a hint. Leasing an execution as its timer fires saves
	// two key writes. Default 100 ms.
	Grace time.Duration
	// CongestedLeases is the average number of leases in flight to a queue's workers at which the queue counts as
	// congested. Its due timers then wait for a poll beyond Grace, as they do on a busy node. Default 500.
	CongestedLeases int
	// Linger is how long a non-blocking poll may wait for a round to take the work that it found. Default 20 ms.
	Linger time.Duration
	// Clock is a monotonic clock that keeps running. It measures Grace and other delays. The default is
	// time.Now. A caller that supplies another clock must call Plan and Load instead of Run.
	Clock func() time.Time
	// ClockStands means that Host.Now is a manual clock: it changes only in steps, each followed by a call to
	// ClockChanged. The planner then never sleeps until a time on that clock.
	ClockStands bool
	// Hint notifies another node that queues in which it is interested have work that no local poll is taking; see
	// SetInterest. A queue is hinted to a node at most once in 5 ms, and again every 200 ms while the work remains. The
	// default does nothing. It is called on the planner's goroutine without the lock. It may call the dispatcher but must not block.
	Hint func(node string, queues []string)
	// Starved is called when work is throttled for lack of permits; see Wants. It is called on the planner's goroutine
	// without the lock and must not block. The default does nothing.
	Starved func()
	// Planned is called after each plan, so that a caller can recheck Quiet. It is called on the planner's goroutine
	// without the lock and must not block. The default does nothing.
	Planned func()
	// IsAmbiguous reports whether a proposal that failed with err may still be applied under the next leader. The
	// default returns false.
	IsAmbiguous func(err error) bool
	Logger      *slog.Logger
	Faults      Faults
}

// Faults are deliberate bugs. Only tests enable them, to prove that they would detect the bug.
type Faults struct {
	// DueTimersLost makes a takeover load only future timers, which loses those that fell due while the shard had no
	// leader.
	DueTimersLost bool
	// ReadyKeysLost forgets the ready keys that are evicted, for lack of memory or by a pause, instead of reloading
	// them.
	ReadyKeysLost bool
}

func (c Config) withDefaults() Config {
	set(&c.Horizon, time.Minute)
	set(&c.MaxTimers, 1_000_000)
	set(&c.MaxReady, 131_072)
	set(&c.MaxPolls, 20_000)
	set(&c.Tick, time.Millisecond)
	if c.SlowTick == 0 || c.ClockStands {
		c.SlowTick = c.Tick
	}
	set(&c.Grace, 100*time.Millisecond)
	set(&c.CongestedLeases, 500)
	set(&c.Linger, 20*time.Millisecond)
	if c.Clock == nil {
		c.Clock = time.Now
	}
	if c.Hint == nil {
		c.Hint = func(string, []string) {}
	}
	if c.Starved == nil {
		c.Starved = func() {}
	}
	if c.Planned == nil {
		c.Planned = func() {}
	}
	if c.IsAmbiguous == nil {
		c.IsAmbiguous = func(error) bool { return false }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

func set[T int | time.Duration](field *T, value T) {
	if *field == 0 {
		*field = value
	}
}

// Validate returns an error that names the first invalid field, or nil.
func (c Config) Validate() error {
	c = c.withDefaults()
	for _, f := range []struct {
		name       string
		value, min int64
	}{
		{"horizon", c.Horizon.Milliseconds(), 1000},
		{"max timers", int64(c.MaxTimers), 64},
		{"max ready", int64(c.MaxReady), 64},
		{"max polls", int64(c.MaxPolls), 1},
		{"tick", c.Tick.Milliseconds(), 1},
		{"slow tick", c.SlowTick.Milliseconds(), c.Tick.Milliseconds()},
		{"grace", int64(c.Grace), 1},
		{"congested leases", int64(c.CongestedLeases), 1},
		{"linger", int64(c.Linger), 1},
	} {
		if f.value < f.min {
			return fmt.Errorf("dispatch: %s: %d is below %d", f.name, f.value, f.min)
		}
	}
	return nil
}
