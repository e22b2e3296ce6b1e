package etcdplane

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/carillon-scheduler/carillon/control"
)

func (p *Etcd) AcquireLeaders(ctx context.Context, claims []control.LeaderClaim) ([]control.LeaderGrant, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	store, lease := p.session.identity()
	if store.UUID == "" {
		return nil, fmt.Errorf("acquire leader leases: %w", control.ErrNotRegistered)
	}
	if lease == clientv3.NoLease {
		return nil, fmt.Errorf("acquire leader leases: %w", control.ErrLapsed)
	}
	grants := make([]control.LeaderGrant, 0, len(claims))
	for start := 0; start < len(claims); start += shardsPerTxn {
		chunk := claims[start:min(start+shardsPerTxn, len(claims))]
		ops := make([]clientv3.Op, 0, len(chunk))
		for _, c := range chunk {
			ops = append(ops, leaderOp(c, store, lease))
		}
		response, err := p.client().Txn(ctx).Then(ops...).Commit()
		if isLeaseNotFound(err) {
			p.session.lost(lease)
			return nil, fmt.Errorf("acquire leader leases: %w", control.ErrLapsed)
		}
		if err != nil {
			return nil, fmt.Errorf("acquire leader leases: %w", control.Unavailable(err))
		}
		for i, c := range chunk {
			g, err := leaderGrant(c, response.Responses[i].GetResponseTxn())
			if err != nil {
				return nil, fmt.Errorf("acquire leader leases: %w", err)
			}
			grants = append(grants, g)
		}
	}
	return grants, nil
}

// leaderOp writes the claim's record if the key is missing, holds a lower epoch, or holds the same record, which is
// then attached to this lease. Otherwise it reads the stored record. The transactions are nested because comparing the
// value of a missing key always fails. A record sorts after its bare epoch prefix, so the first record of an epoch
// wins.
func leaderOp(c control.LeaderClaim, store control.Store, lease clientv3.LeaseID) clientv3.Op {
	key := shardKey(keyLeaders, c.Shard)
	record := encodeLeader(control.LeaderRecord{Shard: c.Shard, Epoch: c.Epoch, Store: store.UUID, Addr: store.Addr})
	put := []clientv3.Op{clientv3.OpPut(key, record, clientv3.WithLease(lease))}
	if1 := func(cmp clientv3.Cmp, otherwise clientv3.Op) clientv3.Op {
		return clientv3.OpTxn([]clientv3.Cmp{cmp}, put, []clientv3.Op{otherwise})
	}
	return if1(clientv3.Compare(clientv3.CreateRevision(key), "=", 0),
		if1(clientv3.Compare(clientv3.Value(key), "<", leaderPrefix(c.Epoch)),
			if1(clientv3.Compare(clientv3.Value(key), "=", record),
				clientv3.OpGet(key))))
}

// leaderGrant decodes the response to leaderOp.
func leaderGrant(c control.LeaderClaim, txn *pb.TxnResponse) (control.LeaderGrant, error) {
	for txn != nil {
		if txn.Succeeded {
			return control.LeaderGrant{LeaderClaim: c, Held: true}, nil
		}
		otherwise := txn.Responses[0]
		if read := otherwise.GetResponseRange(); read != nil {
			stored, err := decodeLeader(string(read.Kvs[0].Key), string(read.Kvs[0].Value))
			return control.LeaderGrant{LeaderClaim: c, Standing: stored}, err
		}
		txn = otherwise.GetResponseTxn()
	}
	return control.LeaderGrant{}, fmt.Errorf("shard %d: etcd response has no result", c.Shard)
}

func (p *Etcd) WatchLeaders(ctx context.Context, fn func(control.LeaderRecord)) error {
	return p.follow(ctx, keyLeaders, func(kv *mvccpb.KeyValue) error {
		r, err := decodeLeader(string(kv.Key), string(kv.Value))
		if err == nil {
			fn(r)
		}
		return err
	}, func(key string) error {
		shard, err := parseShardKey(keyLeaders, key)
		if err == nil {
			fn(control.LeaderRecord{Shard: shard})
		}
		return err
	})
}
