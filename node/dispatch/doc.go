// Package dispatch turns due timers and ready executions into leases for the workers that are polling for them.
//
// One Dispatcher serves all the shards that a node leads. The node creates and runs it, and reports changes of
// leadership (Takeover, StepDown) and the effects of applied log entries (Applied). Workers' requests reach it through
// package route, which polls it for local workers and on behalf of other nodes.
//
// The dispatcher is a cache, not a source of truth. It proposes Advance and Claim commands, and the state machine
// decides whether they take effect. Stale state can therefore delay an execution or change the order, but cannot lease
// one that must not run. A shard's state is rebuilt from storage at takeover and discarded at step-down.
//
// # Terms
//
//   - A ready key is the storage key of an execution that is waiting for a worker.
//   - A priority level, or level, holds the ready executions of one queue and priority in one shard. Its rank is 0 for
//     the highest priority (9) and 9 for the lowest.
//   - A flow holds a level's executions of one tenant and fairness key.
//   - A class is anything that fair queueing schedules: a queue, priority, tenant or fairness key.
//   - A pick is the selection of one ready execution for a poll. A class that has had fewer picks than its share has a
//     deficit.
//   - Work is offered if its key is in memory and no limit throttles it.
//   - Permits are a shard's share of a cluster-wide concurrency or rate limit. One shard, the limit's coordinator,
//     grants them.
//
// # Components
//
// The state is divided among types that do not refer to the Dispatcher. Dispatcher.connect shows their dependencies.
//
//   - readyIndex caches the next ready keys, within the bounds that memoryBudget sets.
//   - fairQueue decides which class is picked next.
//   - limiter throttles work that a limit does not allow to start, and computes the demand for permits.
//   - timerIndex tracks the timers that are due or will be soon.
//   - pollTable holds the waiting polls, and leaseIndex the active leases of each claim.
//   - interestTable tracks the polls that are waiting on other nodes.
//   - queueTable and shardSet hold the per-queue and per-shard state on which the others work.
//   - loader fills the indexes from storage. It also finds the timers that a deferral must not delay; see deferral.go.
//
// # How a poll is filled
//
// Each pass of the planner is a plan, and the commands that a plan proposes to one shard are a round. A round may
// release undelivered leases, claim ready executions, and advance the shard's clock, which fires due timers and can lease
// their executions directly. A shard has at most one round in flight, so under load work accumulates into larger rounds. At
// moderate load, ticks have the same effect; see tick.go and Dispatcher.Piggyback.
//
// A node plans just before it cuts log entries, and puts each round at the end of its entry. Every entry can therefore have a round,
// which shares its commit with completions and creates and can lease the jobs just created; see expect.go.
//
// A saturated node leases as many executions directly as fairness allows; see congestion.go, deferral.go and bypass.go.
//
// Before a round is proposed, the leases that it may grant are reserved in each poll, and the reservation is cancelled
// when the result arrives. A poll thus never gets more leases than it requested.
//
// # Other nodes
//
// A poll can also be filled from shards that other nodes lead. Each node broadcasts the queues for which its polls are
// waiting, and the receivers pass that list to SetInterest. When such a queue has work that no local poll takes,
// Config.Hint notifies the interested nodes in turn, and they respond with a non-blocking poll. Hints are repeated, because a
// hint or the resulting poll may be lost. Due timers wait briefly for a remote poll, as they do for a local one.
// Interest and hints affect only when polls arrive, never which executions they get.
//
// # Concurrency
//
// In a node, the planner's goroutine is the replica loop, which calls PlanEntries. RunLoader does all reading from storage, except that
// a retried poll reads its own leases. Run starts a planner and a loader for other hosts. Takeover, StepDown, Applied and the callbacks
// of proposals run on the replica loop too; they update memory, wake the planner and the loader, and never block. Poll blocks its
// caller's goroutine.
//
// One lock, Dispatcher.mu, guards all components. Code that holds it does not take another lock, read rows or propose
// commands, and touches at most a few thousand entries. A function whose comment ends in "Locked." must be called with
// the lock held.
//
// A deterministic simulation can drive a dispatcher from a single goroutine. It sets Config.Clock, calls PlanEntries, Load and
// Woken instead of Run, and calls Begin instead of Poll.
package dispatch
