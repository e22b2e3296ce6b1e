// Package shard is the one way to reach a cluster's shards. The node implements its interfaces, and the API, the queries and the
// node's own background work call them.
//
//   - [Map] assigns jobs to shards, and [LiveMap] holds its newest version.
//   - [Proposer] applies commands. [Read] reads a snapshot through a [Viewer], and turns an undecodable row into an error.
//   - [Gather] and its variants call several shards at once, and [Merge] combines their ordered pages.
//   - [List] issues and parses page tokens, and [Walk] continues a list across shards and their splits.
//   - [WithMap] gives an operation one version of the map, and repeats it if a shard splits meanwhile.
//   - A [Regrouper] sends the commands for a split shard to its children.
//
// Everything but a Walk is safe for concurrent use, and no goroutine outlives a call.
//
// The package is not stable: any release may change it.
package shard
