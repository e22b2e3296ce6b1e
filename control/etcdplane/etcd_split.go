package etcdplane

import (
	"context"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func (p *Etcd) GetSplit(ctx context.Context) (control.SplitRecord, *control.Map, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := p.client().Txn(ctx).Then(append([]clientv3.Op{clientv3.OpGet(keySplit)}, readMapOps()...)...).Commit()
	if err != nil {
		return control.SplitRecord{}, nil, fmt.Errorf("read split: %w", control.Unavailable(err))
	}
	m, err := decodeMap(response.Responses[1:])
	if err != nil {
		return control.SplitRecord{}, nil, fmt.Errorf("read split: %w", err)
	}
	r, revision, err := decodeFirst(response.Responses[0],
		func(kv *mvccpb.KeyValue) (control.SplitRecord, error) { return decodeSplit(kv.Value) })
	r.Revision = revision
	return r, m, err
}

func (p *Etcd) PutSplit(ctx context.Context, r control.SplitRecord) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := p.putSplit(ctx, r); err != nil {
		return fmt.Errorf("record split of shard %d: %w", r.Parent, err)
	}
	return nil
}

func (p *Etcd) putSplit(ctx context.Context, r control.SplitRecord) error {
	for range control.CASAttempts {
		stored, m, err := p.GetSplit(ctx)
		if err != nil {
			return err
		}
		if stored.Revision != r.Revision {
			return control.ErrRecordChanged
		}
		effects, err := control.EffectsOf(r, m)
		if err != nil {
			return err
		}
		// The map and a frozen placement change only together with the record, and any other placement only with its generation.
		guards := []clientv3.Cmp{unchangedSince(keySplit, r.Revision)}
		for _, s := range effects.Changed {
			first, beyond := genBounds(s.Gen)
			key := shardKey(keyShards, s.ID)
			guards = append(guards, clientv3.Compare(clientv3.Value(key), ">", first), clientv3.Compare(clientv3.Value(key), "<", beyond))
		}
		if done, err := p.guarded(ctx, nil, clientv3.OpTxn(nil, splitOps(effects, r), nil), guards...); done || err != nil {
			return err
		}
	}
	return control.Unavailable(control.ErrContention)
}

// splitOps returns the writes of r and its effects.
func splitOps(e control.SplitEffects, r control.SplitRecord) []clientv3.Op {
	ops := []clientv3.Op{clientv3.OpPut(keySplit, encodeSplit(r))}
	for _, s := range slices.Concat(e.Changed, e.Children) {
		ops = append(ops, clientv3.OpPut(shardKey(keyShards, s.ID), control.EncodeJSON(shardRecordOf(s))))
	}
	if e.Next != nil {
		ops = append(ops, clientv3.OpPut(keyMap, control.EncodeJSON(mapRecordOf(e.Next))))
		for _, prefix := range []string{keyShards, keyActual, keyLeaders} {
			ops = append(ops, clientv3.OpDelete(shardKey(prefix, r.Parent)))
		}
	}
	return ops
}

func (p *Etcd) GetAutoSplit(ctx context.Context) (control.AutoSplitRecord, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r := control.DefaultAutoSplit(false)
	response, err := p.client().Get(ctx, keyAutoSplit)
	if err != nil {
		return r, fmt.Errorf("read automatic splits: %w", control.Unavailable(err))
	}
	if len(response.Kvs) > 0 {
		r.Revision = response.Kvs[0].ModRevision
		err = control.DecodeJSON(keyAutoSplit, response.Kvs[0].Value, &r)
	}
	return r, err
}

func (p *Etcd) PutAutoSplit(ctx context.Context, r control.AutoSplitRecord) error {
	switch ok, err := p.writeIf(ctx, unchangedSince(keyAutoSplit, r.Revision), clientv3.OpPut(keyAutoSplit, control.EncodeJSON(r))); {
	case err != nil:
		return fmt.Errorf("record automatic splits: %w", err)
	case !ok:
		return control.ErrRecordChanged
	}
	return nil
}

func (p *Etcd) WatchSplit(ctx context.Context, fn func()) error {
	return p.follow(ctx, keySplit, func(*mvccpb.KeyValue) error { fn(); return nil }, removedByHand)
}

// removedUnlessSplit is removedByHand for the keys of shards, which are deleted when a split is published.
func (p *Etcd) removedUnlessSplit(ctx context.Context, prefix string) func(key string) error {
	return func(key string) error {
		m, err := p.Map(ctx)
		if err != nil || slices.ContainsFunc(m.Splits, func(s shard.Split) bool { return shardKey(prefix, s.Parent) == key }) {
			return nil // a map that cannot be read has its own alarm
		}
		return removedByHand(key)
	}
}

// publishMissing publishes the splits that a store knows to be sealed, and that the map lacks. No coordinator may be running.
func (p *Etcd) publishMissing(ctx context.Context, sealed []shard.Split) error {
	for len(sealed) > 0 {
		r, m, err := p.GetSplit(ctx)
		if err != nil || len(m.Splits) >= len(sealed) {
			return err
		}
		if next := sealed[len(m.Splits)]; r.Split != next {
			r = control.SplitRecord{Split: next, Revision: r.Revision}
		}
		r.Phase, r.Message = backend.SplitRetiring, ""
		if err := p.PutSplit(ctx, r); err != nil {
			return err
		}
	}
	return nil
}
