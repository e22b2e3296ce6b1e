// Package failover makes a standby region the home after the other region is lost. ADR 0050 has the reasons, and
// docs/internals/replication.md the steps.
//
// An Operator serves the FailOver call: it surveys its region, and begins or continues an Attempt by fencing the nodes. On each node, a
// Participant keeps the Record of that attempt in the data directory. A fenced node reopens without replicas or a control plane, and
// its Participant then takes the steps in Run, reading the other nodes' Reports. One participant, the builder, makes the decisions.
//
// Package node creates both before the node has started, because a node whose home is lost may never finish starting. Their methods are
// safe for concurrent use.
package failover

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/peer"
)

// Node identifies a participant.
type Node struct {
	Store string `json:"store"`
	Name  string `json:"name"`
	Addr  string `json:"addr"`
}

// Attempt is a failover as it was begun. Only another attempt with a higher epoch can replace it.
type Attempt struct {
	control.Failover
	ClusterID string `json:"cluster_id"`
	From      string `json:"from,omitempty"`
	To        string `json:"to,omitempty"`
	// Nodes are the participants, ordered by store. Builder is the one with the newest copy of the control plane, and ControlMS is the
	// time of that copy.
	Nodes     []Node `json:"nodes,omitempty"`
	Builder   Node   `json:"builder,omitzero"`
	ControlMS int64  `json:"control_ms,omitempty"`
	// Abandoned names the other nodes of both regions.
	Abandoned []string `json:"abandoned,omitempty"`
	// OldHome has the nodes of the other region, which must not be working at the commit.
	OldHome []Node `json:"old_home,omitempty"`
	// Lost has the shards whose loss the operator has accepted.
	Lost []uint32 `json:"lost,omitempty"`
	// Actor is the caller that began it.
	Actor string `json:"actor,omitempty"`
	// Replaces has the ids of the unfinished attempts that the operator has given up for this one.
	Replaces []string `json:"replaces,omitempty"`
}

// planID identifies what an operator confirms. It covers the epoch, so that the id of an attempt never matches its replacement.
func (a *Attempt) planID() string {
	sum := sha256.Sum256(fmt.Append(nil, a.Epoch, storesOf(a.Nodes), a.Lost))
	return hex.EncodeToString(sum[:8])
}

// namesAmong returns the names of the participants among nodes.
func (a *Attempt) namesAmong(nodes []Node) []string {
	return namesOf(slices.DeleteFunc(slices.Clone(nodes), func(n Node) bool { return !a.includes(n.Store) }))
}

func (a *Attempt) includes(store string) bool {
	return slices.ContainsFunc(a.Nodes, func(n Node) bool { return n.Store == store })
}

func (a *Attempt) nameOf(store string) string {
	if i := slices.IndexFunc(a.Nodes, func(n Node) bool { return n.Store == store }); i >= 0 {
		return a.Nodes[i].Name
	}
	return ""
}

// Stage is how far one node has come with an attempt. Data directories store these values.
type Stage int

const (
	// Fenced means that the node will not replicate again.
	Fenced Stage = iota + 1
	// Detached means that its replicas have applied their whole logs, so its report is final.
	Detached
	// Promoted means that the shards which the plan assigns to it are in quarantine.
	Promoted
)

// Record is a node's part in an attempt. A stored Record is never modified.
type Record struct {
	Attempt
	Stage Stage `json:"stage,omitempty"`
	// PointsMS has the replicas' recovery points from before their uncommitted entries were applied, which prove nothing.
	PointsMS map[uint32]int64 `json:"points_ms"`
	// Plan is the builder's decision, once this node knows it.
	Plan *Plan `json:"plan,omitempty"`
	// Earlier is this node's part in the plans of the attempts that this one has replaced, or nil.
	Earlier *Plan `json:"earlier,omitempty"`
}

// certified returns what the certificate of a node says once it has finished the attempt. It is zero for a nil Record.
func (r *Record) certified() peer.Failover {
	if r == nil {
		return peer.Failover{}
	}
	return peer.Failover{ClusterID: r.ClusterID, Epoch: r.Epoch, ID: r.ID}
}

// isOf reports whether r, which may be nil, belongs to an attempt.
func (r *Record) isOf(a *Attempt) bool { return r != nil && r.ID == a.ID }

func (r *Record) encode() []byte {
	encoded, _ := json.Marshal(r) // it has only strings and numbers
	return append(encoded, '\n')
}

// decodeRecord returns nil for nil.
func decodeRecord(encoded []byte) (*Record, error) {
	if encoded == nil {
		return nil, nil
	}
	r := &Record{}
	if err := json.Unmarshal(encoded, r); err != nil || r.ID == "" {
		return nil, fmt.Errorf("the record of a failover is damaged: %.80q", encoded)
	}
	return r, nil
}
