package control

import (
	"context"
	"fmt"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Snapshot holds what a backup or a standby needs of the control plane, as of one revision. Its methods read it like a plane, and their results
// must not be modified.
type Snapshot struct {
	// Revision is that of the whole control plane.
	Revision int64
	Map      *Map
	Stores   []StoreRecord

	settings  map[SettingKind][]Setting
	access    AccessRecords
	records   []Record
	autoSplit AutoSplitRecord
}

// ReadSnapshot returns a current Snapshot. If nothing has been written since previous, which may be nil, it returns that after one
// small request. Errors: ErrNoMap, ErrUnavailable.
func (p *Etcd) ReadSnapshot(ctx context.Context, previous *Snapshot) (*Snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	s, err := p.readSnapshot(ctx, previous)
	if err != nil {
		return nil, fmt.Errorf("read the control records: %w", err)
	}
	return s, nil
}

func (p *Etcd) readSnapshot(ctx context.Context, previous *Snapshot) (s *Snapshot, err error) {
	if previous != nil {
		response, err := p.client().Get(ctx, keyCluster, clientv3.WithCountOnly())
		if err != nil {
			return nil, unavailable(err)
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
		return nil, unavailable(err)
	}
	settings, access, records, autoSplit := response.Responses[0], response.Responses[1], response.Responses[2], response.Responses[3]
	s = &Snapshot{
		Revision: response.Header.Revision, settings: map[SettingKind][]Setting{},
		access: AccessRecords{Values: map[string][]byte{}}, autoSplit: defaultAutoSplit(false),
	}
	if s.Map, err = decodeMap(response.Responses[len(ops):]); err != nil {
		return nil, err
	}
	if s.Stores, err = decodeStores(response.Responses[storesAt:]); err != nil {
		return nil, err
	}
	for _, kv := range settings.GetResponseRange().Kvs {
		kind, name := settingOfKey(string(kv.Key))
		setting, err := unmarshalSetting(kind, name, kv.Value)
		if err != nil {
			return nil, err
		}
		s.settings[kind] = append(s.settings[kind], setting)
	}
	for _, kv := range access.GetResponseRange().Kvs {
		s.access.Values[strings.TrimPrefix(string(kv.Key), keyAccess)] = kv.Value
	}
	for _, kv := range records.GetResponseRange().Kvs {
		s.records = append(s.records, Record{Key: strings.TrimPrefix(string(kv.Key), keyRecords), Value: kv.Value, Revision: kv.ModRevision})
	}
	if kvs := autoSplit.GetResponseRange().Kvs; len(kvs) > 0 {
		s.autoSplit.Revision = kvs[0].ModRevision
		err = decodeJSON(keyAutoSplit, kvs[0].Value, &s.autoSplit)
	}
	return s, err
}

// ListSettings returns the settings of a kind, ordered by name.
func (s *Snapshot) ListSettings(_ context.Context, kind SettingKind) ([]Setting, error) {
	return s.settings[kind], nil
}

// ReadAccess returns the values of the access records.
func (s *Snapshot) ReadAccess(context.Context) (AccessRecords, error) { return s.access, nil }

// GetRecord returns a record. Its revision is 0 if it does not exist.
func (s *Snapshot) GetRecord(_ context.Context, key string) (Record, error) {
	for _, r := range s.records {
		if r.Key == key {
			return r, nil
		}
	}
	return Record{Key: key}, nil
}

// ListRecords returns the records whose keys have a prefix, ordered by key.
func (s *Snapshot) ListRecords(_ context.Context, prefix string) (records []Record, _ error) {
	for _, r := range s.records {
		if strings.HasPrefix(r.Key, prefix) {
			records = append(records, r)
		}
	}
	return records, nil
}

// GetAutoSplit returns the record of automatic splits.
func (s *Snapshot) GetAutoSplit(context.Context) (AutoSplitRecord, error) { return s.autoSplit, nil }
