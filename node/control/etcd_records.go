package control

import (
	"context"
	"fmt"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const keyRecords = "/records/"

var _ RecordPlane = (*Etcd)(nil)

func (p *Etcd) GetRecord(ctx context.Context, key string) (Record, error) {
	records, err := p.readRecords(ctx, key)
	if len(records) == 0 {
		return Record{Key: key}, err
	}
	return records[0], nil
}

func (p *Etcd) ListRecords(ctx context.Context, prefix string) ([]Record, error) {
	return p.readRecords(ctx, prefix, clientv3.WithPrefix())
}

func (p *Etcd) readRecords(ctx context.Context, key string, options ...clientv3.OpOption) (records []Record, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := p.client().Get(ctx, keyRecords+key, options...)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", key, unavailable(err))
	}
	for _, kv := range response.Kvs {
		records = append(records, Record{Key: strings.TrimPrefix(string(kv.Key), keyRecords), Value: kv.Value, Revision: kv.ModRevision})
	}
	return records, nil
}

func (p *Etcd) PutRecord(ctx context.Context, r Record) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	key := keyRecords + r.Key
	change := clientv3.OpDelete(key)
	if r.Value != nil {
		change = clientv3.OpPut(key, string(r.Value))
	}
	response, err := p.client().Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", r.Revision)).Then(change).Commit()
	if err != nil {
		return 0, fmt.Errorf("write %s: %w", r.Key, unavailable(err))
	}
	if !response.Succeeded {
		return 0, ErrRecordChanged
	}
	return response.Header.Revision, nil
}
