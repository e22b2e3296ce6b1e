package control

import (
	"context"
	"fmt"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/backend"
)

// settingsPerTxn keeps a transaction of large settings well below etcd's limit on the size of a request.
const settingsPerTxn = 32

// RestoreMap writes the cluster's identity, shards and slot map into a control plane that has lost its data. If the control plane
// has an identity, it only publishes the splits that are missing there, and returns false. An interrupted call is completed by the
// next one. Errors: ErrUnavailable.
func (p *Etcd) RestoreMap(ctx context.Context, m *Map, store string) (restored bool, err error) {
	var ops []clientv3.Op
	for _, s := range m.Shards {
		ops = append(ops, clientv3.OpPut(shardKey(keyShards, s.ID), encodeJSON(s.record())))
	}
	if n := len(m.Splits); n > 0 { // the last parent must stay until its children are known to run
		ops = append(ops, clientv3.OpPut(keySplit, SplitRecord{Split: m.Splits[n-1], Phase: backend.SplitRetiring}.encode()))
	}
	// The identity is written last, because it marks the restore as complete.
	seed := Seed{ClusterID: m.ClusterID, Shards: len(m.Shards), Stores: []string{store}}
	ops = append(ops, clientv3.OpPut(keyMap, encodeJSON(m.record())), clientv3.OpPut(keyCluster, encodeJSON(seed.record())))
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
func (p *Etcd) RestoreGone(ctx context.Context, stores []StoreRecord) error {
	var ops []clientv3.Op
	var lastNodeID uint64
	for _, s := range stores {
		if lastNodeID = max(lastNodeID, s.NodeID); s.State == StoreGone {
			ops = append(ops, putGone(s))
		}
	}
	ops = append(ops, clientv3.OpPut(keyNodeAlloc, encodeJSON(lastNodeID)))
	for chunk := range slices.Chunk(ops, bootstrapPerTxn) {
		if _, err := p.client().Txn(ctx).Then(chunk...).Commit(); err != nil {
			return fmt.Errorf("record the stores that are gone: %w", unavailable(err))
		}
	}
	return nil
}

func putGone(s StoreRecord) clientv3.Op {
	return clientv3.OpPut(keyNodes+s.UUID, encodeJSON(nodeRecord{
		NodeID: s.NodeID, Name: s.Name, Addr: s.Addr, Boots: s.Boots, BootID: s.BootID, State: StoreGone, Level: s.Level,
		Region: s.Locality.Region, Zone: s.Locality.Zone,
	}))
}

// RestoredSetting describes what RestoreSettings did about one name.
type RestoredSetting struct {
	// Stored is the control plane's value now.
	Stored Setting
	// Replaced is the version that the control plane had before, or 0 if it had none.
	Replaced uint64
}

// RestoreSettings reconciles the control plane with settings that shards have applied, and returns those that it changed.
// Shards receive settings only from the control plane, so nothing changes unless that has lost data or was rolled back.
// Errors: ErrUnavailable.
func (p *Etcd) RestoreSettings(ctx context.Context, applied []Setting) (restored []RestoredSetting, err error) {
	if len(applied) == 0 {
		return nil, nil
	}
	for range casAttempts {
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
	return restored, fmt.Errorf("restore settings: %w", unavailable(errContention))
}

// settingChange is a write that is valid while its key has not been modified.
type settingChange struct {
	RestoredSetting
	key, value string
	revision   int64
}

func (p *Etcd) planRestore(ctx context.Context, applied []Setting) ([]settingChange, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := p.client().Get(ctx, keySettings, clientv3.WithPrefix())
	if err != nil {
		return nil, unavailable(err)
	}
	stored, revisions := map[string]Setting{}, map[string]int64{}
	for _, kv := range response.Kvs {
		key := string(kv.Key)
		revisions[key] = kv.ModRevision
		// A value that cannot be decoded is replaced like a missing one.
		kind, name := settingOfKey(key)
		if s, err := unmarshalSetting(kind, name, kv.Value); err == nil {
			stored[key] = s
		}
	}
	floor, _, err := readSettingsFloor(ctx, p)
	if err != nil {
		return nil, err
	}
	var changes []settingChange
	for _, s := range applied {
		key := settingPrefix(s.Kind()) + s.Name()
		if revisions[key] == 0 && s.Version() <= floor && !s.Deleted() {
			continue // the replica has missed a deletion whose tombstone is gone
		}
		next, changed := reconcile(stored[key], s)
		if !changed {
			continue
		}
		value, err := next.marshal()
		if err != nil {
			return nil, fmt.Errorf("encode %s: %w", key, err)
		}
		changes = append(changes, settingChange{RestoredSetting{next, stored[key].Version()}, key, string(value), revisions[key]})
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
			return written, unavailable(err)
		}
		if !response.Succeeded {
			break
		}
		written += len(chunk)
	}
	return written, nil
}

// reconcile returns what the control plane must store, given its own value (zero if it has none) and a shard's.
//
// A shard ignores every version up to its own, so its value is the one in effect if its version is higher. If one version has
// two values, the control plane's was written after the loss, and gets a new version so that the shards accept it.
func reconcile(stored, applied Setting) (next Setting, changed bool) {
	switch {
	case applied.Version() > stored.Version():
		return applied.asStored(), true
	case applied.Version() < stored.Version():
		return stored, false
	}
	if proto.Equal(applied.asStored().value(), stored.asStored().value()) {
		return stored, false
	}
	next = stored.clone()
	next.setVersion(stored.Version() + 1)
	return next, true
}

// asStored returns a copy without the mark that each shard sets in its own row when a timed pause has ended.
func (s Setting) asStored() Setting {
	s = s.clone()
	if pause := s.value().GetPause(); pause != nil {
		pause.Over = false
	}
	return s
}
