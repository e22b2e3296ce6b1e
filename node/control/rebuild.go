package control

import (
	"context"
	"fmt"
	"slices"
)

// ReplicaDropper lets an operator remove one of a shard's three replicas, so that the controller creates it again under
// a new id. This is the only exception to the rule that a shard never has two replicas. Etcd and MemoryPlane implement
// it.
//
// The removal comes first even if a store is free for the new replica, so that it cannot be copied from the old one. It
// is a single write, and the addition is the controller's ordinary work, so the caller may fail at any point.
type ReplicaDropper interface {
	// DropReplica stores a placement that WithoutReplica returned. Unlike ChangeShard, it needs no controller's term.
	// Errors: *GenError, ErrMoved, ErrNoShard, ErrUnavailable.
	DropReplica(ctx context.Context, next Shard, by Basis) error
}

// Shard returns a shard's desired placement.
func (v View) Shard(id uint32) (s Shard, ok bool) {
	if i := slices.IndexFunc(v.Wanted, func(s Shard) bool { return s.ID == id }); i >= 0 {
		return v.Wanted[i], true
	}
	return Shard{}, false
}

// IsComplete reports whether a shard has reached a desired placement of MaxReplicas replicas.
func (v View) IsComplete(id uint32) bool {
	s, ok := v.Shard(id)
	return ok && len(s.Replicas) == MaxReplicas && v.Actual[id].Gen == s.Gen
}

// WithoutReplica returns the placement of a shard without its replica on store. It returns an error, which explains the
// reason to an operator, unless the other two replicas can keep the shard available and store can take the new one.
// The replica may be a standby. Other standbys need not be reachable.
func WithoutReplica(v View, id uint32, store string) (Shard, error) {
	s, ok := v.Shard(id)
	isDropped := func(r Replica) bool { return r.Store == store }
	standby := slices.IndexFunc(s.Standbys, isDropped)
	switch {
	case !ok:
		return Shard{}, ErrNoShard
	case s.Frozen:
		return Shard{}, fmt.Errorf("the shard is being split; end that with 'carillon cluster split %d --cancel'", id)
	case !v.IsComplete(id):
		return Shard{}, fmt.Errorf("the shard does not have %d replicas, or its replicas are being moved", MaxReplicas)
	case !s.on(store) && standby < 0:
		return Shard{}, fmt.Errorf("the shard has no replica on store %s", store)
	}
	needed := s.Replicas
	if standby >= 0 {
		needed = slices.Concat(needed, s.Standbys[standby:standby+1])
	}
	for _, r := range needed {
		i := slices.IndexFunc(v.Stores, func(s StoreView) bool { return s.UUID == r.Store })
		switch {
		case i < 0:
			return Shard{}, fmt.Errorf("store %s is not registered", r.Store)
		case !v.Stores[i].Live:
			return Shard{}, fmt.Errorf("node %s is unreachable", v.Stores[i].Name)
		case v.Stores[i].State != StoreUp:
			return Shard{}, fmt.Errorf("node %s is %s", v.Stores[i].Name, v.Stores[i].State)
		}
	}
	next := s.clone()
	next.Gen, next.Dropped = s.Gen+1, nil
	next.Replicas = slices.DeleteFunc(next.Replicas, isDropped)
	if next.Standbys = slices.DeleteFunc(next.Standbys, isDropped); len(next.Standbys) == 0 {
		next.Standbys = nil // as it is read back
	}
	return next, nil
}

// DropReplica implements ReplicaDropper.
func (p *Etcd) DropReplica(ctx context.Context, next Shard, by Basis) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := p.changeShard(ctx, nil, next, by); err != nil {
		return fmt.Errorf("drop a replica of shard %d: %w", next.ID, err)
	}
	return nil
}

// DropReplica implements ReplicaDropper.
func (p *MemoryPlane) DropReplica(ctx context.Context, next Shard, by Basis) error {
	m := p.m
	m.mu.Lock()
	err := p.dropReplicaLocked(ctx, next.clone(), by)
	m.mu.Unlock()
	m.notify([]memoryEvent{{wanted: next.ID}})
	if err != nil {
		return fmt.Errorf("drop a replica of shard %d: %w", next.ID, err)
	}
	return nil
}

func (p *MemoryPlane) dropReplicaLocked(ctx context.Context, next Shard, by Basis) error {
	if err := p.enterLocked(ctx); err != nil {
		return err
	}
	stored, ok := p.m.shards[next.ID]
	if !ok {
		return ErrNoShard
	}
	if done, err := successorShard(stored, p.m.actual[next.ID], next, by); done || err != nil {
		return err
	}
	if p.m.records[RegionsRecord].Revision != by.Regions {
		return ErrMoved
	}
	p.m.shards[next.ID] = next
	return p.m.changedLocked()
}
