package backend

import "context"

// Operator carries out administrative changes to the cluster. A node is identified by its name or its store id.
type Operator interface {
	// TransferLeaders moves the leadership of shards and waits briefly for the transfers. The results, ordered by shard,
	// report which succeeded and why the others did not. It is safe to repeat.
	TransferLeaders(ctx context.Context, req TransferRequest) ([]LeaderTransfer, error)
	// Drain starts or continues draining a node and reports the progress. Undrain cancels the drain.
	Drain(ctx context.Context, node string) (NodeChange, error)
	Undrain(ctx context.Context, node string) (NodeChange, error)
	// RemoveNode removes a node from the cluster, and ReplaceStore declares its store lost. Both do what is possible
	// immediately and report the progress.
	RemoveNode(ctx context.Context, node string) (NodeChange, error)
	ReplaceStore(ctx context.Context, node string) (NodeChange, error)
}

// TransferRequest selects the leaderships to move: those of Shards or, if Shards is empty, all that From leads. If From is
// set, shards led by other nodes are left alone. If To is empty, each shard goes to the voter that leads the fewest shards.
type TransferRequest struct {
	Shards   []uint32
	From, To string
}

// LeaderTransfer is the result of one leadership transfer. From and To are node names.
type LeaderTransfer struct {
	Shard    uint32
	From, To string
	// Reason explains why the transfer failed. It is empty on success.
	Reason string
}

// StoreState is the desired state of a store.
type StoreState uint8

const (
	// StateUnknown means that the state could not be read from the control plane.
	StateUnknown StoreState = iota
	StateUp
	StateDraining
	StateGone
)

// NodeChange is the progress of draining, removing or replacing a node.
type NodeChange struct {
	Node, Store string
	State       StoreState
	// Done reports that the operation is complete.
	Done bool
	// Led and Replicas count the leaderships and replicas still on the node. Staying counts the replicas that no other node
	// can take.
	Led, Replicas, Staying int
	// Message explains what the operation is waiting for, or what state it leaves the cluster in.
	Message string
}
