// Package peer connects the nodes of a cluster. It authenticates them, carries their messages and detects their failures.
//
// A node listens on one port (see Mux). The connections of API clients are passed on. Nodes use mutual TLS, with certificates
// that are generated from the cluster secret at every start (see Secret and Credentials), so a process is accepted as a
// node if and only if it knows the secret and has the same last Failover.
//
// Each pair of nodes has one connection in each direction for raft frames, small messages and heartbeats (see Transport).
// Snapshots (Credentials.DialBulk) and HTTP requests between nodes (Credentials.HTTPClient) use separate connections. A Mesh
// opens all of them, and etcd's too, through other nodes if a link is cut.
//
// The transport uses the heartbeats to decide which peers are suspected of having failed. A suspicion only triggers
// elections. Safety depends neither on suspicions nor on delivery: a frame that does not fit in its queue is dropped and
// counted, and raft retransmits what it needs.
//
// The package does not interpret frames, place replicas or elect leaders. The only files it writes are those that
// Credentials.OpenFiles creates for etcd. A node has one Mux, one Mesh and one Transport.
//
// Their Run methods own all of the package's goroutines and wait for them before returning. Everything else may be
// called from any goroutine and does not block unless its documentation says so. Callbacks run on the Transport's
// goroutines and must not block.
//
// The package is not stable: any release may change it.
package peer
