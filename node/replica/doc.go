// Package replica runs the raft groups of one store. A store has at most one replica of each shard, and keeps the logs
// and the state of all its replicas in one storage engine. Package node and the simulations call this package.
// docs/internals/replication.md describes the protocol and its invariants.
//
// # Core and Host
//
// [Core] is deterministic and single-threaded. It holds the raft state machines, takes inputs as method calls, and
// processes them together in a turn: one iteration of the store's loop, whose writes form one batch with at most one
// sync (see [Turn]). Core reads no clock and starts no goroutine, so a simulation can drive it through any order of
// events.
//
// Core itself accepts inputs, and runs and commits turns. Every other job, such as admission, elections or log retention, belongs to
// a part with its own type. Core.wire lists the parts and their dependencies, which run one way and never include the Core.
//
// [Host] runs a Core in production and is safe for concurrent use. It owns the loop goroutine, the timers, the mailbox
// through which other goroutines reach the loop, and three more goroutines that wait for syncs, install snapshots and
// sample the engine's write pressure.
//
// # Applying entries
//
// Followers collect committed entries and apply them together. A large batch leaves the turn as an [Apply], which Host
// runs on a pool of GOMAXPROCS goroutines. A shard has at most one, and its results are reported by a later turn.
// backlog.go has the rules.
//
// # Membership and snapshots
//
// The control plane supplies each group's desired membership through [Core.Want]. The group's leader reaches it with
// configuration changes, which are entries in its log. Replicas are created ([CreateLearner], [Core.Add]) and removed
// ([Core.Remove]) at run time. A replica that needs entries which its leader has already truncated receives a snapshot
// of the shard's rows instead. [WriteSnapshot] streams it, [ReadSnapshot] stages it, and once raft accepts it, it
// replaces the shard's rows atomically.
//
// Package fsm defines what commands mean, and package store how rows are stored. Package node and the control plane
// know the addresses of peers and record leaderships.
//
// # Splits
//
// While a shard is being split, each replica copies its rows into two children ([Core.CopyPiece]) and mirrors its writes to
// them. [CheckCopy] verifies that copy. The batch that applies the seal also creates the children's raft groups, and the parent
// stays, without serving, until [Core.Remove] retires it. split.go has the rules.
//
// # Invariants
//
// The following always hold:
//   - Nothing that depends on an append takes effect before that append is synced. This covers votes, acknowledgements
//     to a leader, and counting the local disk toward a commit. The responses of raft's MsgStorageAppend identify
//     these messages, and Turn.Wait and SyncDone determine when they are released.
//   - State changes and the applied index with its hash chain are written in one batch, never ahead of their entries.
//     A crash keeps a prefix of the batches, and replay starts at the applied index.
//   - A replica serves only while its leadership is established: raft has elected it, its first entry is applied, and
//     the control plane has recorded its epoch (the raft term) or the wait for that has timed out.
//   - A replica id belongs to one store permanently and is never reused. A replica is created only from the control
//     plane's record or by its sealed parent, its tombstone outlives it, and messages that another store sends under its
//     id are dropped.
//   - A snapshot is installed only after the accompanying hard state is durable. Until the installation ends, nothing
//     is written to its key span and no message that depends on it is sent.
//
// The package is not stable: any release may change it.
package replica
