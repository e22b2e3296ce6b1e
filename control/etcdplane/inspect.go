package etcdplane

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/control"
)

// CheckMember reads the log and the database of the member in dir, and returns an error if they are damaged or do not belong
// together. etcd would find the same faults, but only after writing to the directory, and often with a panic. CheckMember
// changes nothing. A directory without a member is not an error.
func CheckMember(dir string) error {
	err := withoutPanic(func() error { return checkMember(dir) })
	if err != nil {
		return fmt.Errorf("the control plane's data in %s is damaged: %w", dir, err)
	}
	return nil
}

func checkMember(dir string) error {
	holds, err := HoldsMember(dir)
	if err != nil {
		return err
	}
	var applied uint64
	err = viewDatabase(dir, func(tx *bbolt.Tx) error {
		if meta := tx.Bucket(schema.Meta.Name()); meta != nil {
			if index := meta.Get(schema.MetaConsistentIndexKeyName); len(index) == 8 {
				applied = binary.BigEndian.Uint64(index)
			}
		}
		// bbolt checks a page only when it reads it.
		return tx.ForEach(func(_ []byte, bucket *bbolt.Bucket) error {
			return bucket.ForEach(func(_, _ []byte) error { return nil })
		})
	})
	switch {
	case !holds && applied == 0:
		return nil // no member, or a first start that was interrupted
	case err != nil:
		return fmt.Errorf("database: %w", err)
	case !holds:
		return fmt.Errorf("its database has %d entries, but its log is missing", applied)
	}
	snapshot, err := checkLog(datadir.ToWALDir(dir))
	if err != nil {
		return fmt.Errorf("log: %w", err)
	}
	if applied >= snapshot {
		return nil
	}
	// After a crash during the installation of a snapshot, etcd continues with the received file.
	if _, err := os.Stat(filepath.Join(datadir.ToSnapDir(dir), fmt.Sprintf("%016x.snap.db", snapshot))); err != nil {
		return fmt.Errorf("its database ends at entry %d, but its log starts after entry %d", applied, snapshot)
	}
	return nil
}

// checkLog verifies the checksums of a write-ahead log, and returns the index of its latest snapshot.
func checkLog(dir string) (uint64, error) {
	snapshots, err := wal.ValidSnapshotEntries(zap.NewNop(), dir)
	if err != nil {
		return 0, err
	}
	latest := &walpb.Snapshot{}
	if len(snapshots) > 0 {
		latest = snapshots[len(snapshots)-1]
	}
	_, err = wal.Verify(zap.NewNop(), dir, latest)
	return latest.GetIndex(), err
}

// CheckOwner returns ErrOtherCluster or ErrRolledBack if the database in dir belongs to another cluster than store, or has seen
// later starts of it. Register would find the same, but only after etcd has written to the directory.
func CheckOwner(dir string, store control.Store) error {
	latest := map[string][]byte{}
	err := viewDatabase(dir, func(tx *bbolt.Tx) error {
		revisions := tx.Bucket(schema.Key.Name())
		if revisions == nil {
			return nil
		}
		return revisions.ForEach(func(_, value []byte) error {
			var kv mvccpb.KeyValue
			err := proto.Unmarshal(value, &kv)
			if key := string(kv.Key); key == keyCluster || key == keyNodes+store.UUID {
				latest[key] = kv.Value
			}
			return err
		})
	})
	var cluster clusterRecord
	var node nodeRecord
	for key, record := range map[string]any{keyCluster: &cluster, keyNodes + store.UUID: &node} {
		if err == nil && len(latest[key]) > 0 {
			err = control.DecodeJSON(key, latest[key], record)
		}
	}
	switch {
	case err != nil:
		return err
	case cluster.ID != "" && cluster.ID != store.ClusterID:
		return fmt.Errorf("its cluster is %s: %w: %s", store.ClusterID, control.ErrOtherCluster, cluster.ID)
	}
	return control.CheckBoots(store, node.Boots, node.BootID)
}

// StoredMembers returns the control plane's members as the database in dir lists them, without starting etcd or changing the
// directory. The list is empty if dir holds no member. After a crash it can lack the changes of the last second.
func StoredMembers(dir string) (members []control.Member, err error) {
	holds, err := HoldsMember(dir)
	if err != nil || !holds {
		return nil, err
	}
	err = viewDatabase(dir, func(tx *bbolt.Tx) error {
		bucket := tx.Bucket(schema.Members.Name())
		if bucket == nil {
			return nil
		}
		return bucket.ForEach(func(_, value []byte) error {
			var m membership.Member
			if err := json.Unmarshal(value, &m); err != nil {
				return err
			}
			members = append(members, memberOf(&m))
			return nil
		})
	})
	if err != nil {
		return nil, fmt.Errorf("read the control plane's members in %s: %w", dir, err)
	}
	return members, nil
}

// viewDatabase calls view with etcd's database opened read-only. It does nothing if there is no database.
func viewDatabase(dir string, view func(*bbolt.Tx) error) error {
	path := datadir.ToBackendFileName(dir)
	if info, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0 {
		return nil
	}
	return withoutPanic(func() error {
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
		if err != nil {
			return err
		}
		return errors.Join(db.View(view), db.Close())
	})
}

// withoutPanic returns a panic of run as an error. etcd and bbolt panic on damaged files, and a truncated database causes a
// memory fault because it is mapped.
func withoutPanic(run func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%.200v", p)
		}
	}()
	return run()
}
