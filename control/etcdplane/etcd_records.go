package etcdplane

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/carillon-scheduler/carillon/control"
)

const keyRecords = control.RecordPrefix

func (p *Etcd) GetRecord(ctx context.Context, key string) (control.Record, error) {
	records, err := p.readRecords(ctx, key)
	if len(records) == 0 {
		return control.Record{Key: key}, err
	}
	return records[0], nil
}

func (p *Etcd) ListRecords(ctx context.Context, prefix string) ([]control.Record, error) {
	return p.readRecords(ctx, prefix, clientv3.WithPrefix())
}

func (p *Etcd) readRecords(ctx context.Context, key string, options ...clientv3.OpOption) (records []control.Record, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := p.client().Get(ctx, keyRecords+key, options...)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", key, control.Unavailable(err))
	}
	for _, kv := range response.Kvs {
		records = append(records,
			control.Record{Key: strings.TrimPrefix(string(kv.Key), keyRecords), Value: kv.Value, Revision: kv.ModRevision})
	}
	return records, nil
}

func (p *Etcd) PutRecord(ctx context.Context, r control.Record) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	key := keyRecords + r.Key
	change := clientv3.OpDelete(key)
	if r.Value != nil {
		change = clientv3.OpPut(key, string(r.Value))
	}
	response, err := p.client().Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", r.Revision)).Then(change).Commit()
	if err != nil {
		return 0, fmt.Errorf("write %s: %w", r.Key, control.Unavailable(err))
	}
	if !response.Succeeded {
		return 0, control.ErrRecordChanged
	}
	return response.Header.Revision, nil
}

const keyRegions = keyRecords + control.RegionsRecord

// WatchRegions implements Plane.
func (p *Etcd) WatchRegions(ctx context.Context, fn func(control.Regions)) error {
	return p.follow(ctx, keyRegions, func(kv *mvccpb.KeyValue) error {
		r, err := decodeRegionsKey(kv)
		if err == nil {
			fn(r)
		}
		return err
	}, removedByHand)
}

func decodeRegionsKey(kv *mvccpb.KeyValue) (control.Regions, error) {
	return control.DecodeRegions(control.Record{Value: kv.Value, Revision: kv.ModRevision})
}

// PutRecordAndShards implements RegistryPlane.
func (p *Etcd) PutRecordAndShards(ctx context.Context, r control.Record, shards []control.Shard) error {
	// etcd allows 128 operations on the way from the outermost transaction to any nested one, so two levels hold 63 × 64 shards.
	const nested = 64
	var puts, groups []clientv3.Op
	for _, s := range shards {
		puts = append(puts, clientv3.OpPut(shardKey(keyShards, s.ID), control.EncodeJSON(shardRecordOf(s))))
	}
	for group := range slices.Chunk(puts, nested) {
		groups = append(groups, clientv3.OpTxn(nil, group, nil))
	}
	key := keyRecords + r.Key
	switch ok, err := p.writeIf(ctx, unchangedSince(key, r.Revision), append(groups, clientv3.OpPut(key, string(r.Value)))...); {
	case err != nil:
		return fmt.Errorf("write %s: %w", r.Key, err)
	case !ok:
		return control.ErrRecordChanged
	}
	return nil
}
