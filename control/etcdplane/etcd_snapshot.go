package etcdplane

import (
	"context"
	"fmt"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/carillon-scheduler/carillon/control"
)

// ReadSnapshot returns a current Snapshot. If nothing has been written since previous, which may be nil, it returns that after one
// small request. Errors: ErrNoMap, ErrUnavailable.
func (p *Etcd) ReadSnapshot(ctx context.Context, previous *control.Snapshot) (*control.Snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	s, err := p.readSnapshot(ctx, previous)
	if err != nil {
		return nil, fmt.Errorf("read the control records: %w", err)
	}
	return s, nil
}

func (p *Etcd) readSnapshot(ctx context.Context, previous *control.Snapshot) (*control.Snapshot, error) {
	if previous != nil {
		response, err := p.client().Get(ctx, keyCluster, clientv3.WithCountOnly())
		if err != nil {
			return nil, control.Unavailable(err)
		}
		if response.Header.Revision == previous.Revision {
			return previous, nil
		}
	}
	ops := []clientv3.Op{
		clientv3.OpGet(keySettings, clientv3.WithPrefix()), clientv3.OpGet(keyAccess, clientv3.WithPrefix()),
		clientv3.OpGet(keyRecords, clientv3.WithPrefix()), clientv3.OpGet(keyAutoSplit),
	}
	storesAt := len(ops)
	ops = append(ops, readStores()...)
	response, err := p.client().Txn(ctx).Then(append(ops, readMapOps()...)...).Commit()
	if err != nil {
		return nil, control.Unavailable(err)
	}
	settings, access, records, autoSplit := response.Responses[0], response.Responses[1], response.Responses[2], response.Responses[3]
	m, err := decodeMap(response.Responses[len(ops):])
	if err != nil {
		return nil, err
	}
	stores, err := decodeStores(response.Responses[storesAt:])
	if err != nil {
		return nil, err
	}
	c := control.SnapshotContents{
		Settings:  map[control.SettingKind][]control.Setting{},
		Access:    control.AccessRecords{Values: map[string][]byte{}},
		AutoSplit: control.DefaultAutoSplit(false),
	}
	for _, kv := range settings.GetResponseRange().Kvs {
		kind, name := settingOfKey(string(kv.Key))
		setting, err := control.UnmarshalSetting(kind, name, kv.Value)
		if err != nil {
			return nil, err
		}
		c.Settings[kind] = append(c.Settings[kind], setting)
	}
	for _, kv := range access.GetResponseRange().Kvs {
		c.Access.Values[strings.TrimPrefix(string(kv.Key), keyAccess)] = kv.Value
	}
	for _, kv := range records.GetResponseRange().Kvs {
		c.Records = append(c.Records, control.Record{
			Key: strings.TrimPrefix(string(kv.Key), keyRecords), Value: kv.Value, Revision: kv.ModRevision,
		})
	}
	if kvs := autoSplit.GetResponseRange().Kvs; len(kvs) > 0 {
		c.AutoSplit.Revision = kvs[0].ModRevision
		err = control.DecodeJSON(keyAutoSplit, kvs[0].Value, &c.AutoSplit)
	}
	return control.NewSnapshot(response.Header.Revision, m, stores, c), err
}
