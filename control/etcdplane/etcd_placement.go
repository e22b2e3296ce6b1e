package etcdplane

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/control"
)

func (p *Etcd) Stores(ctx context.Context) ([]control.StoreRecord, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := p.client().Txn(ctx).Then(readStores()...).Commit()
	if err != nil {
		return nil, fmt.Errorf("list stores: %w", control.Unavailable(err))
	}
	stores, err := decodeStores(response.Responses)
	if err != nil {
		return nil, fmt.Errorf("list stores: %w", err)
	}
	return stores, nil
}

func readStores(options ...clientv3.OpOption) []clientv3.Op {
	return []clientv3.Op{
		clientv3.OpGet(keyNodes, append(options, clientv3.WithPrefix())...),
		clientv3.OpGet(keyLive, append(options, clientv3.WithPrefix(), clientv3.WithKeysOnly())...),
	}
}

// decodeStores decodes the responses to readStores.
func decodeStores(responses []*pb.ResponseOp) (stores []control.StoreRecord, err error) {
	live := map[string]bool{}
	for _, kv := range responses[1].GetResponseRange().Kvs {
		live[strings.TrimPrefix(string(kv.Key), keyLive)] = true
	}
	for _, kv := range responses[0].GetResponseRange().Kvs {
		uuid := strings.TrimPrefix(string(kv.Key), keyNodes)
		var record nodeRecord
		if err := control.DecodeJSON(string(kv.Key), kv.Value, &record); err != nil {
			return nil, err
		}
		stores = append(stores, record.store(uuid, live[uuid]))
	}
	slices.SortFunc(stores, func(a, b control.StoreRecord) int { return cmp.Compare(a.NodeID, b.NodeID) })
	return stores, nil
}

func (p *Etcd) Placement(ctx context.Context) (control.View, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	v, err := readPlacement(ctx, p.client())
	if err != nil {
		return control.View{}, fmt.Errorf("read placement: %w", err)
	}
	return v, nil
}

func readPlacement(ctx context.Context, client *clientv3.Client, options ...clientv3.OpOption) (control.View, error) {
	ops := readStores(options...)
	for _, prefix := range []string{keyShards, keyActual, keyLeaders} {
		ops = append(ops, clientv3.OpGet(prefix, append(options, clientv3.WithPrefix())...))
	}
	response, err := client.Txn(ctx).Then(append(ops, clientv3.OpGet(keyRegions, options...))...).Commit()
	if err != nil {
		return control.View{}, control.Unavailable(err)
	}
	return decodePlacement(response.Responses)
}

func decodePlacement(responses []*pb.ResponseOp) (control.View, error) {
	stores, err := decodeStores(responses)
	if err != nil {
		return control.View{}, err
	}
	v := control.View{Actual: map[uint32]control.Actual{}, Leaders: map[uint32]string{}}
	for _, s := range stores {
		v.Stores = append(v.Stores, control.StoreView{StoreRecord: s})
	}
	for _, kv := range responses[2].GetResponseRange().Kvs {
		s, err := decodeShard(kv)
		if err != nil {
			return control.View{}, err
		}
		v.Wanted = append(v.Wanted, s)
	}
	for _, kv := range responses[3].GetResponseRange().Kvs {
		a, err := decodeActual(string(kv.Key), string(kv.Value))
		if err != nil {
			return control.View{}, err
		}
		v.Actual[a.Shard] = a
	}
	for _, kv := range responses[4].GetResponseRange().Kvs {
		r, err := decodeLeader(string(kv.Key), string(kv.Value))
		if err != nil {
			return control.View{}, err
		}
		v.Leaders[r.Shard] = r.Store
	}
	v.Regions, _, err = decodeFirst(responses[5], decodeRegionsKey)
	return v, err
}

func decodeShard(kv *mvccpb.KeyValue) (control.Shard, error) {
	id, err := parseShardKey(keyShards, string(kv.Key))
	if err != nil {
		return control.Shard{}, err
	}
	var record shardRecord
	if err := control.DecodeJSON(string(kv.Key), kv.Value, &record); err != nil {
		return control.Shard{}, err
	}
	return record.shard(id), nil
}

func (p *Etcd) WatchStores(ctx context.Context, fn func()) error {
	var one sync.Mutex // serializes the calls of fn from the two watches
	notify := func() error {
		one.Lock()
		defer one.Unlock()
		fn()
		return nil
	}
	group, groupCtx := errgroup.WithContext(ctx)
	for _, prefix := range []string{keyNodes, keyLive} {
		group.Go(func() error {
			return p.follow(groupCtx, prefix,
				func(*mvccpb.KeyValue) error { return notify() },
				func(string) error { return notify() })
		})
	}
	return group.Wait()
}

func (p *Etcd) SetStoreState(ctx context.Context, term *control.Term, store string, state control.StoreState) error {
	if err := control.ValidateStoreState(state); err != nil {
		return fmt.Errorf("set state of store %s: %w", store, err)
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := p.setStoreState(ctx, term, keyNodes+store, state); err != nil {
		return fmt.Errorf("set state of store %s: %w", store, err)
	}
	return nil
}

func (p *Etcd) setStoreState(ctx context.Context, term *control.Term, key string, state control.StoreState) error {
	for range control.CASAttempts {
		var record nodeRecord
		revision, err := p.readRecord(ctx, key, &record)
		if err != nil {
			return err
		}
		if revision == 0 {
			return control.ErrNoStore
		}
		if record.State == control.StoreGone && state != control.StoreGone {
			return control.ErrStoreGone
		}
		record.State = state
		done, err := p.guarded(ctx, term, clientv3.OpPut(key, control.EncodeJSON(record)), unchangedSince(key, revision))
		if done || err != nil {
			return err
		}
	}
	return control.Unavailable(control.ErrContention)
}

// readRecord decodes the value of key and returns its revision, or 0 if the key does not exist.
func (p *Etcd) readRecord(ctx context.Context, key string, into any) (int64, error) {
	response, err := p.client().Get(ctx, key)
	if err != nil {
		return 0, control.Unavailable(err)
	}
	if len(response.Kvs) == 0 {
		return 0, nil
	}
	return response.Kvs[0].ModRevision, control.DecodeJSON(key, response.Kvs[0].Value, into)
}

func (p *Etcd) WatchShards(ctx context.Context, fn func(control.Shard)) error {
	return p.follow(ctx, keyShards, func(kv *mvccpb.KeyValue) error {
		s, err := decodeShard(kv)
		if err == nil {
			fn(s)
		}
		return err
	}, p.removedUnlessSplit(ctx, keyShards))
}

// removedByHand reports the deletion of a key that Carillon never deletes. Watchers keep its last value.
func removedByHand(key string) error { return fmt.Errorf("%s was deleted from etcd manually", key) }

func (p *Etcd) ChangeShard(ctx context.Context, term *control.Term, next control.Shard, by control.Basis) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if term == nil {
		return fmt.Errorf("change shard %d: %w", next.ID, control.ErrDeposed)
	}
	if err := p.changeShard(ctx, term, next, by); err != nil {
		return fmt.Errorf("change shard %d: %w", next.ID, err)
	}
	return nil
}

func (p *Etcd) changeShard(ctx context.Context, term *control.Term, next control.Shard, by control.Basis) error {
	wanted, actual := shardKey(keyShards, next.ID), shardKey(keyActual, next.ID)
	for range control.CASAttempts {
		response, err := p.client().Txn(ctx).Then(clientv3.OpGet(wanted), clientv3.OpGet(actual), clientv3.OpGet(keyRegions)).Commit()
		if err != nil {
			return control.Unavailable(err)
		}
		stored, wantedAt, err := decodeFirst(response.Responses[0], decodeShard)
		if err != nil {
			return err
		}
		published, actualAt, err := decodeFirst(response.Responses[1], func(kv *mvccpb.KeyValue) (control.Actual, error) {
			return decodeActual(string(kv.Key), string(kv.Value))
		})
		if err != nil {
			return err
		}
		if wantedAt == 0 {
			return control.ErrNoShard
		}
		if done, err := control.SuccessorShard(stored, published, next, by); done || err != nil {
			return err
		}
		if _, regionsAt, err := decodeFirst(response.Responses[2], decodeRegionsKey); err != nil || regionsAt != by.Regions {
			return cmp.Or(err, control.ErrMoved)
		}
		put := clientv3.OpPut(wanted, control.EncodeJSON(shardRecordOf(next)))
		done, err := p.guarded(ctx, term, put,
			unchangedSince(wanted, wantedAt), unchangedSince(actual, actualAt), unchangedSince(keyRegions, by.Regions))
		if done || err != nil {
			return err
		}
	}
	return control.Unavailable(control.ErrContention)
}

// decodeFirst decodes the response to a get of one key. It also returns the key's revision, or 0 if it does not exist.
func decodeFirst[T any](response *pb.ResponseOp, decode func(*mvccpb.KeyValue) (T, error)) (value T, revision int64, err error) {
	kvs := response.GetResponseRange().Kvs
	if len(kvs) == 0 {
		return value, 0, nil
	}
	value, err = decode(kvs[0])
	return value, kvs[0].ModRevision, err
}

func (p *Etcd) PublishShards(ctx context.Context, actuals []control.Actual) ([]bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	accepted := make([]bool, 0, len(actuals))
	for chunk := range slices.Chunk(actuals, shardsPerTxn) {
		ops := make([]clientv3.Op, 0, len(chunk))
		for _, a := range chunk {
			ops = append(ops, publishOp(a))
		}
		response, err := p.client().Txn(ctx).Then(ops...).Commit()
		if err != nil {
			return nil, fmt.Errorf("publish shards: %w", control.Unavailable(err))
		}
		for i := range chunk {
			txn := response.Responses[i].GetResponseTxn()
			accepted = append(accepted, txn.Succeeded || txn.Responses[0].GetResponseTxn().Succeeded)
		}
	}
	return accepted, nil
}

// publishOp writes a's record, provided that its generation is still the desired one and the stored record, if any, is
// not newer. A record with the same epoch and generation is overwritten.
func publishOp(a control.Actual) clientv3.Op {
	key, wanted := shardKey(keyActual, a.Shard), shardKey(keyShards, a.Shard)
	first, beyond := genBounds(a.Gen)
	put := []clientv3.Op{clientv3.OpPut(key, encodeActual(a))}
	if1 := func(cmp clientv3.Cmp, otherwise ...clientv3.Op) clientv3.Op {
		return clientv3.OpTxn([]clientv3.Cmp{
			cmp, clientv3.Compare(clientv3.Value(wanted), ">", first), clientv3.Compare(clientv3.Value(wanted), "<", beyond),
		}, put, otherwise)
	}
	return if1(clientv3.Compare(clientv3.CreateRevision(key), "=", 0),
		if1(clientv3.Compare(clientv3.Value(key), "<", actualPrefix(a.Epoch, a.Gen+1))))
}

func (p *Etcd) WatchActual(ctx context.Context, fn func(control.Actual)) error {
	return p.follow(ctx, keyActual, func(kv *mvccpb.KeyValue) error {
		a, err := decodeActual(string(kv.Key), string(kv.Value))
		if err == nil {
			fn(a)
		}
		return err
	}, p.removedUnlessSplit(ctx, keyActual))
}

// DropReplica implements ReplicaDropper.
func (p *Etcd) DropReplica(ctx context.Context, next control.Shard, by control.Basis) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := p.changeShard(ctx, nil, next, by); err != nil {
		return fmt.Errorf("drop a replica of shard %d: %w", next.ID, err)
	}
	return nil
}
