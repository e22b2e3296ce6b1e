// Package sim is a deterministic simulation of a cluster, for use in tests. A run is a function of its seed: it uses a virtual
// clock, executes one event at a time, and produces the same trace every time.
//
// Each simulated node runs the production replica.Core and state machine on an in-memory engine, the placement rules over an
// in-memory control plane, the dispatcher, and the router, poller and service of package route. Simulated producers, operators
// and workers send their commands and claims to random nodes. The dispatcher is driven through its step API (dispatch.go).
// Blocking calls in package route run as coroutines (task.go) and reach other nodes over the simulated network (calls.go).
//
// # Faults
//
// For the first Config.Steps events, the simulation injects faults (upset.go):
//
//   - The network loses, repeats and delays messages, and is partitioned in one or both directions.
//   - Nodes crash and lose unsynced writes, pause singly or all at once, are starved of CPU, have their clocks stepped, or are lost
//     permanently.
//   - Disks are slow, fail, fill up, are wiped, or are restored from an older copy.
//   - Dispatchers are discarded and rebuilt, and some have very little memory.
//   - The control plane is unavailable, expires leases early or late, and responds late or not at all.
//   - Rows are damaged and repaired (repair.go), and the whole cluster is destroyed and restored (restore.go, quarantine.go).
//
// # Overload
//
// With Config.Saturated, surges of jobs fall due faster than workers take them, the nodes' busy signals switch on and off, and an
// operator changes overdue jobs (overload.go). overload_checks.go has the checks of the resulting backlogs.
//
// # Splits
//
// With Config.Splits, an operator splits shards and cancels some of the splits. The controller runs the production coordinator
// (split_control.go), each store copies, verifies and retires (split_store.go), and each node learns the map on its own
// (shard_map.go). The faults come in bursts that are aimed at the phases of a split (split_faults.go). At the seal, the model is
// divided between the children (split_model.go), so every check continues there; split_checks.go adds those of the split itself.
//
// # Regions
//
// With Config.Regions, six nodes are in two distant regions. The controller places standbys and runs the production steps of the
// switchovers that an operator starts and reverses, and the regions are sometimes partitioned (regions.go). The control plane's own
// votes do not move, and any node may be the controller.
//
// # Sequences and workflows
//
// With Config.Workflows, an operator creates sequences and workflows, and requeues their dead letters (workflows.go). Their checks
// follow the events (sequence_checks.go, workflow_checks.go).
//
// # Durable steps
//
// In some runs, handlers record steps, wait for signals, gather children, sleep and retry a function (journals.go, journal_checks.go).
//
// # Checks
//
// Throughout the run it checks the replication invariants (checks.go), follower reads and replica verification (reads.go), the
// scheduling and limit invariants against a model of the committed entries (model.go and one file per feature), and the delivery
// of leases to workers (claims.go). After the faults stop, all work must finish within fixed bounds (settle.go). Config.Faults
// plants known bugs to prove that these checks detect them.
//
// # What it leaves out
//
// The simulation does not run packages rpc and node, HTTP, or reads through route.Router.View. It imitates the node's failure
// detection and probes (watchdog.go), leader announcements and interest broadcast (routing.go) and its maintenance loops
// (maintenance.go). It also leaves out replica.Host, the limit on an overloaded node's intake, and the drain of a stopping store.
// A dispatcher's load of rows is a single event. A cluster is restored only before its first seal.
//
// Run replaces crypto/rand.Reader while it runs, so a process may have only one run at a time.
//
// The package is not stable: any release may change it.
package sim
