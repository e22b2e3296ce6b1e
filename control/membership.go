package control

import (
	"context"
	"errors"
)

const (
	// Voters is the number of etcd members, all of them voters, in a cluster of three or more nodes. Further nodes run
	// no member. A cluster of two nodes has one voter and one learner, because two voters would stop if either were
	// lost.
	Voters = 3
	// StoreDigits is how many characters of a store's UUID are part of its member's name.
	StoreDigits = 8
)

// ErrBusy means that the membership cannot be changed yet, for example because another change is in progress, the members have been
// connected for less than five seconds, or a new cluster has not decided its etcd version. The caller should retry.
var ErrBusy = errors.New("membership is busy, try again")

// Member is one etcd member.
type Member struct {
	ID uint64
	// Name is the result of MemberName, and PeerURL is the member's address.
	Name    string
	PeerURL string
	// Learner is true if the member does not vote yet.
	Learner bool
	// Started is true if the member has been ready at least once.
	Started bool
	// Leader is true if the member is etcd's leader, as far as this node knows.
	Leader bool
}

// Joiner describes a node that has no etcd member and requests one.
type Joiner struct {
	// Name is the node's name. StoreUUID identifies its store, and so distinguishes a node that has lost its disk from
	// its earlier incarnation.
	Name      string
	StoreUUID string
	// PeerURL is the new member's address, in the form "https://host:port".
	PeerURL string
	// Living names the members that must not be removed, because their nodes are alive.
	Living []string
	// Successor admits the node even if there are enough members, because NextVoter names it.
	Successor bool
	// ClientOnly denies the node a member even if there are too few, because it is not known to be in the home region.
	ClientOnly bool
}

// Admission holds what a joiner needs to start its member.
type Admission struct {
	ClusterID string
	// InitialCluster is the value for ServerConfig.InitialCluster. It is empty if the cluster already has enough
	// voters, in which case the node runs no member.
	InitialCluster string
	// Members is the current membership, including the joiner's member.
	Members []Member
}

// MemberName returns the name of the etcd member for a node and its store.
func MemberName(node, storeUUID string) string {
	return node + "-" + storeUUID[:min(StoreDigits, len(storeUUID))]
}

var (
	// ErrRemoved means that the member has been removed from its cluster. Its directory is useless, and the node must
	// join again.
	ErrRemoved = errors.New("member was removed from its cluster")
	// ErrNotAdmitted means that the cluster is not expecting this member's first start. The node must request
	// admission, because a former member that has lost its directory would vote without remembering its earlier votes
	// and log.
	ErrNotAdmitted = errors.New("member is not admitted")
)

// TLSFiles are the PEM files of mutual TLS between nodes; the certificate's name is "carillon-node".
type TLSFiles struct{ CA, Cert, Key string }

// Membership is the part of etcd's membership API that the controller needs. Server and Remote implement it.
type Membership interface {
	Members(ctx context.Context) ([]Member, error)
	RemoveMember(ctx context.Context, storeUUID string) error
}
