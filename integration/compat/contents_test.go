package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
)

// releasedRowKinds are the kinds of rows that a single node stores, as rowKind names them, by the level that introduced
// them. See fsm/keys.
var releasedRowKinds = map[int][]string{1: {
	"m", "j", "b", "r", "l", "h", "a", "d", "k", "e", "w", "p", // meta, job, payload, executions, stop marker, event, task, parked job
	"t1", "t2", "t3", "t4", "t5", "t7", "t8", // timers; t6 exists only until the leader has computed a cron job's next times
	"xs", "xt", "xb", "xv", "xz", // ended: scheduled, triggered, backfilled, skipped range, late attempt
	"qu", "qd", "qt", "qp", "qr", "qx", // idempotency records: update, delete, trigger, put, requeue, purge
	"gj", "go", "gq", "gd", "gw", "gb", "gn", // expiry: job, one-shot job, record, dead letter, task, payload, rate bucket
	"sq", "st", "sp", // settings: queue, tenant, pause rule
	"no", "ng", "nk", "nu", // limits: permits, grants, rate bucket, quota usage
	"L", "A", "C", "P", "T", // raft: log, hard state, configuration, applied index, truncated state
}, 2: {
	"u", "gu", "o", // audit record and its expiry, success monitor
	"qk", "qn", // idempotency records: create with a key, early retry
}, 3: {
	"c", "f", "qc", // recurring job in firing order, member of a sequence, receipt of a job whose id was reused
	"i", "gi", "v", "y", "gv", // attempt log, workflow run, ended step, and their expiry; t9 exists only after a full log entry
}, 4: {
	"zr", "zj", "gz", // index of recurring jobs, journal and its expiry
	"qf", // fairness key of a create that got a tagged id; qo exists only during a requeue by filter
}, 5: {
	"zf", // figures per task
}}

// releasedControlKeys are the prefixes of a single node's keys in etcd, by level. See control/etcdplane.
var releasedControlKeys = map[int][]string{
	1: {"/cluster", "/map", "/s/", "/l/", "/n/", "/live/", "/alloc/node", "/settings/queue/", "/settings/tenant/", "/settings/pause/"},
	2: {
		"/access/mode", "/access/signing-key", "/access/token/", "/access/binding/", "/access-revision",
		"/records/consumers/", "/records/verifications/", "/records/backup",
	},
	3: {"/split", "/split/auto", "/records/archive"},
	4: {"/records/archiving", "/records/encryption"},
}

func upToLevel(byLevel map[int][]string, level int) (all []string) {
	for l := range level {
		all = append(all, byLevel[l+1]...)
	}
	return all
}

// rowKind returns the first byte of a key and, if that kind has subkinds, the byte that selects one.
func rowKind(key []byte) string {
	kind := string(key[:1])
	switch key[0] {
	case keys.KindIdempotency, keys.KindSettings, keys.KindPermit, keys.KindExtended:
		return kind + string(key[1])
	case keys.KindTimer:
		return fmt.Sprint(kind, key[1+8])
	case keys.KindExpiry:
		return kind + string(key[1+8])
	case keys.KindEnded: // bucket, tenant, job, incarnation, subkind
		return kind + strings.SplitN(string(key[1+4:]), "\x00", 3)[2][8:9]
	}
	return kind
}

func TestFixtureHasEveryKindOfRow(t *testing.T) { forEachRelease(t, 1, expectEveryKindOfRow) }

func expectEveryKindOfRow(t *testing.T, f *fixture) {
	found := map[string]bool{}
	err := store.Inspect(filepath.Join(unpackFixture(t, f, stoppedArchive), "pebble"), store.Options{}, func(engine store.Source) error {
		rows, err := engine.NewIter(nil, nil)
		if err != nil {
			return err
		}
		for ok := rows.First(); ok; ok = rows.Next() {
			if _, key, ok := store.SplitKey(rows.Key()); ok && len(key) > 0 {
				found[rowKind(key)] = true
			}
		}
		return rows.Close()
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range upToLevel(releasedRowKinds, f.Level) {
		if !found[kind] {
			t.Errorf("the fixture has no row of kind %q", kind)
		}
	}
}

func TestFixtureHasEveryKindOfControlPlaneKey(t *testing.T) {
	forEachRelease(t, 1, expectEveryControlKey)
}

func expectEveryControlKey(t *testing.T, f *fixture) {
	path := filepath.Join(unpackFixture(t, f, stoppedArchive), "etcd", "member", "snap", "db")
	if _, err := os.Stat(path); err != nil {
		t.Fatal(err)
	}
	db := backend.NewDefaultBackend(zap.NewNop(), path)
	defer db.Close()
	missing := upToLevel(releasedControlKeys, f.Level)
	tx := db.ReadTx()
	tx.RLock()
	defer tx.RUnlock()
	err := tx.UnsafeForEach(schema.Key, func(_, value []byte) error {
		var kv mvccpb.KeyValue
		err := proto.Unmarshal(value, &kv)
		missing = slices.DeleteFunc(missing, func(prefix string) bool { return strings.HasPrefix(string(kv.Key), prefix) })
		return err
	})
	if err != nil || len(missing) > 0 {
		t.Errorf("the fixture has no keys under %q (error: %v)", missing, err)
	}
}
