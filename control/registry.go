package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// ErrNotAwaited means that a store does not have the shards that the cluster expects of its node.
var ErrNotAwaited = errors.New("this directory does not have the shards that the cluster expects")

// FailoverOrigin begins the Registry.Origin of a failover, and is followed by its id.
const FailoverOrigin = "failover-"

// Registry lists the nodes that bring existing shards into a new cluster, each as the only voter of its shards.
//
// Until its node has registered, a shard has generation 0 and no replicas. Place changes only shards that have published a
// configuration or lost a replica, and DutyOf creates only listed replicas and removes only those that a published configuration
// omits. So nothing touches such a shard, and no empty replica can take the place of its data.
type Registry struct {
	// Origin identifies the source of the shards and their assignment. It is empty if the cluster began in another way.
	Origin string `json:"origin"`
	// History is the Meta.history that all the shards take.
	History uint64   `json:"history,string"`
	Holders []Holder `json:"holders"`

	revision int64
}

// Holder is a node that brings shards. Store is empty until it has registered them.
type Holder struct {
	Node   string   `json:"node"`
	Shards []uint32 `json:"shards"`
	Store  string   `json:"store,omitempty"`
}

// Holding is a store's statement that it has the shards that Origin assigns to Node.
type Holding struct{ Origin, Node, Store string }

// RegistryPlane stores a Registry. Etcd and MemoryPlane implement it.
type RegistryPlane interface {
	RecordPlane
	// PutRecordAndShards is PutRecord, but the same transaction also replaces the placement of some shards, whatever it was.
	PutRecordAndShards(ctx context.Context, r Record, shards []Shard) error
}

// ReadRegistry returns the cluster's registry, which is zero if it has none. Errors: ErrUnavailable.
func ReadRegistry(ctx context.Context, plane RecordPlane) (r Registry, err error) {
	stored, err := plane.GetRecord(ctx, registryRecord)
	if err != nil || stored.Revision == 0 {
		return r, err
	}
	r.revision = stored.Revision
	if err := json.Unmarshal(stored.Value, &r); err != nil {
		return Registry{}, fmt.Errorf("decode %s: %w", registryRecord, err)
	}
	return r, nil
}

func (r Registry) record() Record {
	return Record{Key: registryRecord, Value: []byte(EncodeJSON(r)), Revision: r.revision}
}

// AwaitShards stores the registry of a cluster that has never run, and leaves its shards without replicas. Errors: ErrRecordChanged
// if there is a registry already, ErrUnavailable.
func AwaitShards(ctx context.Context, plane RegistryPlane, r Registry) error {
	var shards []Shard
	for _, h := range r.Holders {
		for _, id := range h.Shards {
			shards = append(shards, Shard{ID: id, NextRID: 1})
		}
	}
	return plane.PutRecordAndShards(ctx, r.record(), shards)
}

// Awaited returns the nodes that have not registered their shards.
func (r Registry) Awaited() (nodes []string) {
	for _, h := range r.Holders {
		if h.Store == "" {
			nodes = append(nodes, h.Node)
		}
	}
	return nodes
}

// Check returns an error that matches ErrNotAwaited unless the store may register its shards, or has done so.
func (r Registry) Check(h Holding) error {
	_, err := r.find(h)
	return err
}

// CheckReplacement is Check for a store that brings no shards. It may not take the name of a node whose registered store is still the
// only voter of a shard, because the controller would declare that store gone. Errors: ErrNotAwaited, ErrUnavailable.
func (r Registry) CheckReplacement(ctx context.Context, plane Plane, h Holding) error {
	i := slices.IndexFunc(r.Holders, func(holder Holder) bool { return holder.Node == h.Node })
	if i < 0 || r.Holders[i].Store == "" || r.Holders[i].Store == h.Store {
		return nil
	}
	registered := r.Holders[i].Store
	v, err := plane.Placement(ctx)
	if err != nil || slices.ContainsFunc(v.Stores, func(s StoreView) bool { return s.UUID == registered && s.State == StoreGone }) {
		return err
	}
	for _, s := range v.Wanted {
		voters := s.Replicas
		if actual, ok := v.Actual[s.ID]; ok {
			voters = actual.Voters
		}
		if len(voters) == 1 && voters[0].Store == registered {
			return fmt.Errorf("%w: the restored directory of %s (store %s) has the only replica of shard %d; "+
				"start the node on that directory, or if it is lost, restore every node of the plan again",
				ErrNotAwaited, h.Node, registered, s.ID)
		}
	}
	return nil
}

func (r Registry) find(h Holding) (int, error) {
	i := slices.IndexFunc(r.Holders, func(holder Holder) bool { return holder.Node == h.Node })
	switch {
	case r.Origin == "":
		return 0, fmt.Errorf("%w: the cluster was not restored from a plan; correct --peers or --join, "+
			"or start the plan's first node on its restored directory", ErrNotAwaited)
	case r.Origin != h.Origin || i < 0:
		return 0, fmt.Errorf("%w: they were restored from plan %s, and the cluster from plan %s; "+
			"restore this node from the cluster's plan into a new directory", ErrNotAwaited, h.Origin, r.Origin)
	case r.Holders[i].Store != "" && r.Holders[i].Store != h.Store:
		return 0, fmt.Errorf("%w: the shards of %s were already registered from another directory (store %s), "+
			"and this one is a second copy; "+
			"start the node on that directory, or on an empty one if the shards have replicas on other nodes; "+
			"if neither is possible, restore every node of the plan again", ErrNotAwaited, h.Node, r.Holders[i].Store)
	}
	return i, nil
}

// RegisterShards makes a registered store the only replica, with id 1, of all the shards that its node brings. Only one store can
// ever succeed for a node, and repeating the call for that store changes nothing. Errors: ErrNotAwaited, ErrUnavailable.
func RegisterShards(ctx context.Context, plane RegistryPlane, h Holding) (Registry, error) {
	for range CASAttempts {
		r, err := ReadRegistry(ctx, plane)
		if err != nil {
			return Registry{}, err
		}
		i, err := r.find(h)
		if err != nil || r.Holders[i].Store == h.Store {
			return r, err
		}
		r.Holders[i].Store = h.Store
		var shards []Shard
		for _, id := range r.Holders[i].Shards {
			shards = append(shards, Shard{ID: id, Gen: 1, NextRID: 2, Replicas: []Replica{{RID: 1, Store: h.Store}}})
		}
		if err := plane.PutRecordAndShards(ctx, r.record(), shards); !errors.Is(err, ErrRecordChanged) {
			return r, err
		}
	}
	return Registry{}, Unavailable(ErrContention)
}
