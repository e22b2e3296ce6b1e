package etcdplane

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/control"
)

// session is the store's lease in etcd. It is renewed, or granted again, only after a call of Beat. A process whose
// main loop is stuck therefore loses the lease even if all its other goroutines are healthy.
type session struct {
	ttl time.Duration
	// beat holds a token if Beat has been called since the last renewal began.
	beat chan struct{}

	mu sync.Mutex
	// Guarded by mu. store is set by Register; lease is NoLease while there is none.
	store control.Store
	lease clientv3.LeaseID
}

func (s *session) current() clientv3.LeaseID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lease
}

func (s *session) identity() (control.Store, clientv3.LeaseID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.store, s.lease
}

func (s *session) set(store control.Store, lease clientv3.LeaseID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.store, s.lease = store, lease
}

// lost forgets lease if it is the current one, and reports whether it was.
func (s *session) lost(lease clientv3.LeaseID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	was := s.lease == lease
	if was {
		s.lease = clientv3.NoLease
	}
	return was
}

func (p *Etcd) Beat() {
	select {
	case p.session.beat <- struct{}{}:
	default:
	}
}

func (p *Etcd) Register(ctx context.Context, store control.Store) (control.Registration, error) {
	if err := control.ValidateStore(store); err != nil {
		return control.Registration{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	registration, err := p.register(ctx, store)
	if err != nil {
		return control.Registration{}, fmt.Errorf("register store %s: %w", store.UUID, err)
	}
	lease, err := p.grant(ctx, store)
	if err != nil {
		return control.Registration{}, fmt.Errorf("register store %s: %w", store.UUID, err)
	}
	p.session.set(store, lease)
	return registration, nil
}

func (p *Etcd) register(ctx context.Context, store control.Store) (control.Registration, error) {
	key := keyNodes + store.UUID
	for range control.CASAttempts {
		found, err := p.readStore(ctx, key, store)
		if err != nil {
			return control.Registration{}, err
		}
		next := nodeRecord{
			NodeID: found.node.NodeID, Name: store.Name, Addr: store.Addr, Boots: store.Boots, BootID: store.BootID,
			State: found.node.State, Level: store.Level, Region: store.Locality.Region, Zone: store.Locality.Zone,
		}
		guards := []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(key), "=", found.nodeRevision)}
		var puts []clientv3.Op
		if next.NodeID == 0 {
			if err := control.CheckLevel(store, found.others); err != nil {
				return control.Registration{}, err
			}
			next.NodeID = found.lastNode + 1
			guards = append(guards, clientv3.Compare(clientv3.ModRevision(keyNodeAlloc), "=", found.allocRevision))
			puts = append(puts, clientv3.OpPut(keyNodeAlloc, control.EncodeJSON(next.NodeID)))
		}
		puts = append(puts, clientv3.OpPut(key, control.EncodeJSON(next)))
		response, err := p.client().Txn(ctx).If(guards...).Then(puts...).Commit()
		if err != nil {
			return control.Registration{}, control.Unavailable(err)
		}
		if response.Succeeded {
			return control.Registration{NodeID: next.NodeID, Boots: found.node.Boots}, nil
		}
	}
	return control.Registration{}, control.Unavailable(errors.New("too many conflicts with other stores that are registering"))
}

// foundStore holds the records that are read when a store registers.
type foundStore struct {
	node                        nodeRecord
	nodeRevision, allocRevision int64
	lastNode                    uint64
	// others are all stores that are registered.
	others []control.StoreRecord
}

func (p *Etcd) readStore(ctx context.Context, key string, store control.Store) (foundStore, error) {
	ops := []clientv3.Op{clientv3.OpGet(keyCluster), clientv3.OpGet(key), clientv3.OpGet(keyNodeAlloc)}
	response, err := p.client().Txn(ctx).Then(append(ops, readStores()...)...).Commit()
	if err != nil {
		return foundStore{}, control.Unavailable(err)
	}
	var found foundStore
	if kvs := response.Responses[0].GetResponseRange().Kvs; len(kvs) == 1 {
		var cluster clusterRecord
		if err := control.DecodeJSON(keyCluster, kvs[0].Value, &cluster); err != nil {
			return foundStore{}, err
		}
		if cluster.ID != store.ClusterID {
			return foundStore{}, fmt.Errorf("its cluster is %s: %w: %s", store.ClusterID, control.ErrOtherCluster, cluster.ID)
		}
	}
	if kvs := response.Responses[1].GetResponseRange().Kvs; len(kvs) == 1 {
		if err := control.DecodeJSON(key, kvs[0].Value, &found.node); err != nil {
			return foundStore{}, err
		}
		found.nodeRevision = kvs[0].ModRevision
		if err := control.CheckReturn(store, found.node.store(store.UUID, false)); err != nil {
			return foundStore{}, err
		}
	}
	if kvs := response.Responses[2].GetResponseRange().Kvs; len(kvs) == 1 {
		if err := control.DecodeJSON(keyNodeAlloc, kvs[0].Value, &found.lastNode); err != nil {
			return foundStore{}, err
		}
		found.allocRevision = kvs[0].ModRevision
	}
	found.others, err = decodeStores(response.Responses[3:])
	return found, err
}

// grant obtains a new lease and attaches the store's liveness record to it.
func (p *Etcd) grant(ctx context.Context, store control.Store) (clientv3.LeaseID, error) {
	granted, err := p.client().Grant(ctx, int64(p.session.ttl/time.Second))
	if err != nil {
		return clientv3.NoLease, control.Unavailable(err)
	}
	live := control.EncodeJSON(liveRecord{BootID: store.BootID, Addr: store.Addr})
	if _, err := p.client().Put(ctx, keyLive+store.UUID, live, clientv3.WithLease(granted.ID)); err != nil {
		return clientv3.NoLease, control.Unavailable(err)
	}
	return granted.ID, nil
}

// Run keeps the store's lease alive and watches the controller election until ctx ends.
func (p *Etcd) Run(ctx context.Context) error {
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() error { return p.keepLease(groupCtx) })
	group.Go(func() error { return p.watchElection(groupCtx) })
	group.Go(func() error { return p.keepTerm(groupCtx) })
	if err := group.Wait(); ctx.Err() == nil {
		return fmt.Errorf("run control plane: %w", err)
	}
	return nil
}

// keepLease renews the store's lease after each Beat.
func (p *Etcd) keepLease(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-p.session.beat:
			p.renew(ctx)
		}
	}
}

// renew renews the lease, or obtains a new one if it has expired. A failure to reach etcd is logged only at debug
// level, because Health reports it and an expired lease is logged separately.
func (p *Etcd) renew(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, p.session.ttl/5)
	defer cancel()
	store, lease := p.session.identity()
	if store.UUID == "" {
		return
	}
	if lease != clientv3.NoLease {
		_, err := p.client().KeepAliveOnce(ctx, lease)
		if err == nil {
			return
		}
		if !isLeaseNotFound(err) {
			p.log.Debug("store lease not renewed", "store", store.UUID, "error", err)
			return
		}
		if p.session.lost(lease) {
			p.log.Warn("store lease lapsed", "store", store.UUID)
		}
	}
	lease, err := p.grant(ctx, store)
	if err != nil {
		p.log.Debug("store lease not granted", "store", store.UUID, "error", err)
		return
	}
	p.session.set(store, lease)
	p.log.Info("store lease granted again", "store", store.UUID)
}
