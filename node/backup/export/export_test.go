package export

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func putRows(t *testing.T, engine store.Engine, shard uint32, size int, keys ...string) {
	t.Helper()
	b := engine.NewBatch()
	for _, key := range keys {
		b.Set(store.AppendKey(nil, shard, []byte(key)), make([]byte, size))
	}
	_, err := engine.Commit(b, false)
	ok(t, err)
}

func addSnapshot(t *testing.T, ss *Snapshots, engine store.Engine, id string) error {
	t.Helper()
	rows, err := engine.NewSnapshot()
	ok(t, err)
	return ss.add(&snapshot{id: id, shard: 1, rows: rows})
}

func TestPagesHoldTheReplicatedRowsOfOneSnapshot(t *testing.T) {
	engine, ss := store.OpenMemory(), &Snapshots{Local: &hosted.Shards{}}
	want := []string{"a1", "d1", "d2", "j1", "j2", "j3", "z1"}
	putRows(t, engine, 1, pageBytes/3, append([]string{"L1", "P", "e1", "e2"}, want...)...)
	putRows(t, engine, 2, 1, "j9")
	ok(t, addSnapshot(t, ss, engine, "s"))
	putRows(t, engine, 1, 1, "j4")

	var keys []string
	pages := 0
	for req := (&clusterv1.ExportRowsRequest{Shard: 1, Snapshot: "s"}); req != nil; pages++ {
		_, err := ss.Page(t.Context(), req) // its response is lost
		ok(t, err)
		res, err := ss.Page(t.Context(), req)
		ok(t, err)
		for i := range 2 * res.RowCount {
			size, n := binary.Uvarint(res.Rows)
			if i%2 == 0 {
				keys = append(keys, string(res.Rows[n:n+int(size)]))
			}
			res.Rows = res.Rows[n+int(size):]
		}
		req = res.Next
	}
	if !slices.Equal(keys, want) || pages != 3 {
		t.Errorf("%d pages have %v, want 3 with %v", pages, keys, want)
	}
}

func TestSnapshotsAreLimitedInNumberAndTime(t *testing.T) {
	engine, ss := store.OpenMemory(), &Snapshots{Local: &hosted.Shards{}}
	read := func(id string) error {
		_, err := ss.Page(t.Context(), &clusterv1.ExportRowsRequest{Shard: 1, Snapshot: id})
		return err
	}
	before := time.Now()
	for i := range maxSnapshots {
		ok(t, addSnapshot(t, ss, engine, fmt.Sprint(i)))
	}
	if err := addSnapshot(t, ss, engine, "extra"); !errors.As(err, new(*shard.Overloaded)) {
		t.Fatalf("one snapshot too many: %v", err)
	}
	ok(t, read("7")) // its only page
	ok(t, addSnapshot(t, ss, engine, "extra"))
	if err := read("7"); !errors.Is(err, errGone) {
		t.Errorf("the finished snapshot did not make room: %v", err)
	}
	ok(t, ss.closeIdle(before.Add(idleTimeout)))
	ok(t, read("0"))
	ok(t, ss.closeIdle(time.Now().Add(idleTimeout+time.Millisecond)))
	if err := read("0"); !errors.Is(err, errGone) || len(ss.open) != 0 {
		t.Errorf("%d idle snapshots are open: %v", len(ss.open), err)
	}
}

func newPlane(t *testing.T) *control.MemoryPlane {
	t.Helper()
	plane := control.NewMemory().Plane()
	ok(t, plane.Bootstrap(t.Context(), control.Seed{ClusterID: "c", Shards: 1, Stores: []string{"s"}}))
	return plane
}

func TestControlRecordsArePagedAndLeaveOutTheSigningKey(t *testing.T) {
	plane := newPlane(t)
	for _, name := range []string{"a", "b", "c"} {
		queue := &storagev1.QueueSettings{Name: name, PauseReason: strings.Repeat("x", pageBytes/2)}
		_, err := plane.PutSetting(t.Context(), control.Setting{Queue: queue}, 0)
		ok(t, err)
	}
	_, err := plane.ChangeAccess(t.Context(), control.AccessChange{
		Revision: 1, Values: map[string][]byte{"mode": {1}, "signing-key": {1}, "token/a": {1}},
	})
	ok(t, err)
	for _, key := range []string{control.ConsumerRecords + "a", control.BackupRecord} {
		_, err = plane.PutRecord(t.Context(), control.Record{Key: key, Value: []byte{1}})
		ok(t, err)
	}
	var got []string
	c := &Control{Plane: plane}
	for token, more := "", true; more; more = token != "" {
		page, err := c.ControlPage(t.Context(), token)
		ok(t, err)
		for _, r := range page.Records {
			got = append(got, fmt.Sprintf("%d:%s", r.Kind, r.Name))
		}
		got, token = append(got, "|"), page.NextPageToken
	}
	if want := "1:a 1:b | 1:c 4:mode 4:token/a 5:a |"; strings.Join(got, " ") != want {
		t.Errorf("the pages are %v, want %s", got, want)
	}
	for _, token := range []string{"x", "0/a", "99/a"} {
		var refused *shard.Refused
		if _, err := c.ControlPage(t.Context(), token); !errors.As(err, &refused) || refused.Refusal.Code != result.InvalidArgument {
			t.Errorf("token %q: %v", token, err)
		}
	}
}

func TestTheRecordedBackupOnlyMovesForwardAndNotIntoTheFuture(t *testing.T) {
	h := &History{Records: newPlane(t), Now: func() int64 { return 1000 }}
	latest := 1000 + maxAhead.Milliseconds()
	for _, step := range [][2]int64{{500, 500}, {400, 500}, {latest, latest}} {
		if ok(t, h.Record(t.Context(), step[0])); h.LastMS() != step[1] {
			t.Errorf("after recording %d, the last backup is at %d, want %d", step[0], h.LastMS(), step[1])
		}
	}
	if err := h.Record(t.Context(), latest+1); !errors.As(err, new(*shard.Refused)) {
		t.Errorf("a backup in the future: %v", err)
	}
}
