package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/store"
)

func TestReleasedDataDirectoryOpensWhole(t *testing.T) {
	t.Parallel()
	binary, err := (&tree{dir: "../..", scratch: t.TempDir()}).build(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var released report
	if err := json.Unmarshal([]byte(repoFile(t, baselineDir+"/"+reportFile)), &released); err != nil {
		t.Fatal(err)
	}
	serve := func(t *testing.T, dir string, script func(*server), flags ...string) {
		t.Helper()
		s, err := startServer(t.Context(), "testdata", binary, dir, flags...)
		if err != nil {
			t.Fatal(err)
		}
		verify(s)
		script(s)
		verify(s)
		if err := s.stop(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
	}

	for _, archive := range []string{stoppedArchive, killedArchive} {
		t.Run(archive, func(t *testing.T) {
			dir := unpackFixture(t, archive)
			serve(t, dir, func(s *server) {
				expectObservations(s, released.Observations)
				// These routes are not in the schemas, so the list of routes does not cover them.
				for _, path := range []string{"/healthz", "/readyz", "/metrics"} {
					if status := s.status(path); status != http.StatusOK {
						s.fail("GET %s: status %d", path, status)
					}
				}
			}, "--virtual-clock", fixtureEnd)
			// The first start may have migrated the directory, so the second one reads everything again.
			serve(t, dir, func(s *server) {
				expectObservations(s, released.Observations)
				expectDeliveries(s, &released)
			}, "--virtual-clock", fixtureEnd)
		})
	}

	// On the real clock the server has been down for years. History has expired, but a pending one-shot job never does.
	t.Run("real clock", func(t *testing.T) {
		serve(t, unpackFixture(t, stoppedArchive), func(s *server) {
			want := []string{"acme/ready", "default/ready", "default/future", "default/held", "default/behind-pause", "default/retrying", "default/snoozed"}
			delivered := object{}
			s.await(fmt.Sprint("all of ", want, " have run"), func() bool {
				for _, lease := range claim(s, "mail", "frozen", "running", "audited") {
					deliver(s, delivered, lease)
					want = slices.DeleteFunc(want, func(job string) bool { return job == fmt.Sprint(lease["tenant"], "/", lease["jobId"]) })
				}
				return len(want) == 0
			})
		})
	})
}

func TestLostAddedAndChangedValuesAreDifferences(t *testing.T) {
	want := object{"kept": object{"runs": "1"}, "lost": object{}, "changed": object{"attempts": []any{"1"}}}
	got := object{"kept": object{"runs": "1"}, "added": object{}, "changed": object{"attempts": []any{"1", "2"}, "paused": true}}
	var paths []string
	for _, diff := range differences("", want, got) {
		path, _, _ := strings.Cut(diff, ":")
		paths = append(paths, path)
	}
	if want := []string{"/added", "/changed/attempts", "/changed/paused", "/lost"}; !slices.Equal(paths, want) {
		t.Errorf("differences at %q, want %q", paths, want)
	}
}

func unpackFixture(t *testing.T, archive string) string {
	t.Helper()
	dir := t.TempDir()
	if err := unpack(filepath.Join("testdata", archive), dir); err != nil {
		t.Fatal(err)
	}
	return dir
}

// releasedRowKinds are the kinds of rows that a single node of the release stores, as rowKind names them. See fsm/keys.go.
var releasedRowKinds = []string{
	"m", "j", "b", "r", "l", "h", "a", "d", "k", "e", "w", "p", // meta, job, payload, executions, stop marker, event, task, parked job
	"t1", "t2", "t3", "t4", "t5", "t7", "t8", // timers; t6 exists only until the leader has computed a cron job's next times
	"xs", "xt", "xb", "xv", "xz", // ended: scheduled, triggered, backfilled, skipped range, late attempt
	"qu", "qd", "qt", "qp", "qr", "qx", // idempotency records: update, delete, trigger, put, requeue, purge
	"gj", "go", "gq", "gd", "gw", "gb", "gn", // expiry: job, one-shot job, record, dead letter, task, payload, rate bucket
	"sq", "st", "sp", // settings: queue, tenant, pause rule
	"no", "ng", "nk", "nu", // limits: permits, grants, rate bucket, quota usage
	"L", "A", "C", "P", "T", // raft: log, hard state, configuration, applied index, truncated state
}

// rowKind returns the first byte of a key and, if that kind has subkinds, the byte that selects one.
func rowKind(key []byte) string {
	kind := string(key[:1])
	switch key[0] {
	case fsm.KindIdempotency, fsm.KindSettings, fsm.KindPermit:
		return kind + string(key[1])
	case fsm.KindTimer:
		return fmt.Sprint(kind, key[1+8])
	case fsm.KindExpiry:
		return kind + string(key[1+8])
	case fsm.KindEnded: // bucket, tenant, job, incarnation, subkind
		return kind + strings.SplitN(string(key[1+4:]), "\x00", 3)[2][8:9]
	}
	return kind
}

func TestFixtureHasEveryKindOfRow(t *testing.T) {
	t.Parallel()
	found := map[string]bool{}
	err := store.Inspect(filepath.Join(unpackFixture(t, stoppedArchive), "pebble"), store.Options{}, func(engine store.Engine) error {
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
	for _, kind := range releasedRowKinds {
		if !found[kind] {
			t.Errorf("the fixture has no row of kind %q", kind)
		}
	}
}

func TestFixtureHasEveryKindOfControlPlaneKey(t *testing.T) {
	t.Parallel()
	path := filepath.Join(unpackFixture(t, stoppedArchive), "etcd", "member", "snap", "db")
	if _, err := os.Stat(path); err != nil {
		t.Fatal(err)
	}
	db := backend.NewDefaultBackend(zap.NewNop(), path)
	defer db.Close()
	// See node/control/records.go. A single node writes neither /a/ nor /ctl.
	missing := []string{
		"/cluster", "/map", "/s/", "/l/", "/n/", "/live/", "/alloc/node", "/settings/queue/", "/settings/tenant/", "/settings/pause/",
	}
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
