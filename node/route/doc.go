// Package route takes requests to the nodes that can serve them: commands to the leader of their shard, claims to the leaders
// that have work, and reads to a node with a replica. It also carries the calls with which nodes discover, admit and administer
// each other. Package node creates the types below and tells them who leads each shard and which stores are unreachable.
// A single node is a cluster of one and uses the same types, without making a network call.
//
// Router and Poller are the calling side. NewHandler is the called side, which serves a call from its own node and does not
// forward it, so calls cannot loop.
//
// # Commands
//
// Router sends a command again only if it certainly had no effect, for example because the node was not the leader. If the
// outcome is unknown, the caller gets an ambiguous shard.Unavailable and retries with the same idempotency key.
//
// # Claims
//
// Poller asks one leader at a time for leases, starting with the worker's home; see homes.go. If a leader leaves most of a large
// claim unfilled, the others are asked together, each for a share.
//
// If none has work, the claim may wait briefly at the home, and then waits at the local dispatcher. The node broadcasts the
// queues of claims that may wait (Poller.Interest), and a leader that gets work in one of them replies with a hint (Poller.Hinted),
// which wakes one claim to fetch it. Interest and hints may be lost, so waiting claims also poll the other leaders every few seconds.
//
// A worker drops its claim id with the first response, so a lease that is missing from that response reaches no worker. A claim
// that may have such leases, because it is a retry or because a call or proposal had an ambiguous outcome, is therefore
// answered only after every shard has reported its leases or a timeout has passed. See findLeases and ADR 0027.
//
// # Concurrency
//
// All exported methods are safe for concurrent use. Calls run on the caller's goroutine; one that goes to several nodes at once
// starts a goroutine for each further node and waits for them. Poller.Run sends releases to other nodes in the background.
// The clock, goroutines and network are reached through Env, which the simulation replaces.
//
// The package is not stable: any release may change it.
package route
