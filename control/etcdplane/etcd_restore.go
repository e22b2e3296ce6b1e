package etcdplane

import (
	"context"
	"fmt"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// settingsPerTxn keeps a transaction of large settings well below etcd's limit on the size of a request.
const settingsPerTxn = 32

// RestoreMap writes the cluster's identity, shards and slot map into a control plane that has lost its data. If the control plane
// has an identity, it only publishes the splits that are missing there, and returns false. An interrupted call is completed by the
// next one. Errors: ErrUnavailable.
func (p *Etcd) RestoreMap(ctx context.Context, m *control.Map, store string) (restored bool, err error) {
	var ops []clientv3.Op
	for _, s := range m.Shards {
		ops = append(ops, clientv3.OpPut(shardKey(keyShards, s.ID), control.EncodeJSON(shardRecordOf(s))))
	}
	if n := len(m.Splits); n > 0 { // the last parent must stay until its children are known to run
		ops = append(ops, clientv3.OpPut(keySplit, encodeSplit(control.SplitRecord{Split: m.Splits[n-1], Phase: backend.SplitRetiring})))
	}
	// The identity is written last, because it marks the restore as complete.
	seed := control.Seed{ClusterID: m.ClusterID, Shards: len(m.Shards), Stores: []string{store}}
	ops = append(ops,
		clientv3.OpPut(keyMap, control.EncodeJSON(mapRecordOf(m))), clientv3.OpPut(keyCluster, control.EncodeJSON(clusterRecordOf(seed))))
	noIdentity := clientv3.Compare(clientv3.CreateRevision(keyCluster), "=", 0)
	for chunk := range slices.Chunk(ops, bootstrapPerTxn) {
		ok, err := p.writeIf(ctx, noIdentity, chunk...)
		if err != nil {
			return false, fmt.Errorf("restore slot map: %w", err)
		}
		if !ok {
			return false, p.publishMissing(ctx, m.Splits)
		}
	}
	return true, nil
}

// RestoreGone copies those of an earlier control plane's stores that are gone into a new one. The others register again, under new
// node ids. Errors: ErrUnavailable.
func (p *Etcd) RestoreGone(ctx context.Context, stores []control.StoreRecord) error {
	var ops []clientv3.Op
	var lastNodeID uint64
	for _, s := range stores {
		if lastNodeID = max(lastNodeID, s.NodeID); s.State == control.StoreGone {
			ops = append(ops, putGone(s))
		}
	}
	ops = append(ops, clientv3.OpPut(keyNodeAlloc, control.EncodeJSON(lastNodeID)))
	for chunk := range slices.Chunk(ops, bootstrapPerTxn) {
		if _, err := p.client().Txn(ctx).Then(chunk...).Commit(); err != nil {
			return fmt.Errorf("record the stores that are gone: %w", control.Unavailable(err))
		}
	}
	return nil
}

func putGone(s control.StoreRecord) clientv3.Op {
	return clientv3.OpPut(keyNodes+s.UUID, control.EncodeJSON(nodeRecord{
		NodeID: s.NodeID, Name: s.Name, Addr: s.Addr, Boots: s.Boots, BootID: s.BootID, State: control.StoreGone, Level: s.Level,
		Region: s.Locality.Region, Zone: s.Locality.Zone,
	}))
}

// RestoreSettings reconciles the control plane with settings that shards have applied, and returns those that it changed.
// Shards receive settings only from the control plane, so nothing changes unless that has lost data or was rolled back.
// Errors: ErrUnavailable.
func (p *Etcd) RestoreSettings(ctx context.Context, applied []control.Setting) (restored []control.RestoredSetting, err error) {
	if len(applied) == 0 {
		return nil, nil
	}
	for range control.CASAttempts {
		changes, err := p.planRestore(ctx, applied)
		if err != nil {
			return restored, fmt.Errorf("restore settings: %w", err)
		}
		written, err := p.commitRestore(ctx, changes)
		for _, c := range changes[:written] {
			restored = append(restored, c.RestoredSetting)
		}
		if err != nil {
			return restored, fmt.Errorf("restore settings: %w", err)
		}
		if written == len(changes) {
			return restored, nil
		}
	}
	return restored, fmt.Errorf("restore settings: %w", control.Unavailable(control.ErrContention))
}

// settingChange is a write that is valid while its key has not been modified.
type settingChange struct {
	control.RestoredSetting
	key, value string
	revision   int64
}

func (p *Etcd) planRestore(ctx context.Context, applied []control.Setting) ([]settingChange, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := p.client().Get(ctx, keySettings, clientv3.WithPrefix())
	if err != nil {
		return nil, control.Unavailable(err)
	}
	stored, revisions := map[string]control.Setting{}, map[string]int64{}
	for _, kv := range response.Kvs {
		key := string(kv.Key)
		revisions[key] = kv.ModRevision
		// A value that cannot be decoded is replaced like a missing one.
		kind, name := settingOfKey(key)
		if s, err := control.UnmarshalSetting(kind, name, kv.Value); err == nil {
			stored[key] = s
		}
	}
	floor, _, err := control.ReadSettingsFloor(ctx, p)
	if err != nil {
		return nil, err
	}
	var changes []settingChange
	for _, s := range applied {
		key := settingPrefix(s.Kind()) + s.Name()
		if revisions[key] == 0 && s.Version() <= floor && !s.Deleted() {
			continue // the replica has missed a deletion whose tombstone is gone
		}
		next, changed := control.ReconcileSetting(stored[key], s)
		if !changed {
			continue
		}
		value, err := control.MarshalSetting(next)
		if err != nil {
			return nil, fmt.Errorf("encode %s: %w", key, err)
		}
		changes = append(changes, settingChange{
			control.RestoredSetting{Stored: next, Replaced: stored[key].Version()}, key, string(value), revisions[key],
		})
	}
	return changes, nil
}

// commitRestore returns how many of the changes it has written. It stops at the first conflict with another writer.
func (p *Etcd) commitRestore(ctx context.Context, changes []settingChange) (written int, err error) {
	for chunk := range slices.Chunk(changes, settingsPerTxn) {
		var guards []clientv3.Cmp
		var puts []clientv3.Op
		for _, c := range chunk {
			guards = append(guards, clientv3.Compare(clientv3.ModRevision(c.key), "=", c.revision))
			puts = append(puts, clientv3.OpPut(c.key, c.value))
		}
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		response, err := p.client().Txn(ctx).If(guards...).Then(puts...).Commit()
		cancel()
		if err != nil {
			return written, control.Unavailable(err)
		}
		if !response.Succeeded {
			break
		}
		written += len(chunk)
	}
	return written, nil
}
