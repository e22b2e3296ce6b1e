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
// # Parts
//
// This package has the lock, the planner and the loader. The decisions are made in the packages below it, where imports point down this
// list:
//
//   - polls holds the waiting polls and the interest of other nodes, and matches polls with work. It also finds the active leases of a
//     claim, and queues undelivered ones for release.
//   - ready reads and caches the executions that are next in line, withholds those that a limit throttles, and picks among the rest.
//   - timers mirrors a shard's first timers, and sorts the due ones by flow.
//   - fair orders queues, priorities, tenants and fairness keys.
//   - shares mirrors a shard's share of each limit, and obtains more.
//   - timing is the table of fixed durations.
//
// # How a poll is filled
//
// The ready index merges the due jobs of each flow with its ready rows, so fair queueing picks every lease. A claim that
// picks a timer leases the job without writing that row. Package timers decides when the jobs that no claim picks become ready.
//
// Each pass of the planner is a plan, and the commands that a plan proposes to one shard are a round: releases, claims, and an advance
// that fires unpicked timers. A shard has at most one round in flight, so under load work accumulates into larger rounds.
//
// A node plans just before it cuts log entries, and puts each round at the end of its entry. The round then shares its commit with
// completions and creates, and can lease the jobs just created; see expect.go.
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
// One lock, Dispatcher.mu, guards all parts. Code that holds it does not take another lock, read rows or propose
// commands, and touches at most a few thousand entries. Exported methods, loads and the callbacks of proposals take it.
// Other functions expect it to be held, unless they take it themselves or say otherwise.
//
// A deterministic simulation can drive a dispatcher from a single goroutine. It sets Config.Clock, calls PlanEntries, Load and
// Woken instead of Run, and calls Begin instead of Poll.
//
// The package is not stable: any release may change it.
package dispatch
