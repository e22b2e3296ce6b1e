package recovery

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var discard = slog.New(slog.DiscardHandler)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func backUp(t *testing.T, p Reader) (all []*carillonv1.ControlRecord) {
	t.Helper()
	for _, wire := range BackedUpKinds() {
		records, err := ReadRecords(t.Context(), p, wire)
		must(t, err)
		all = append(all, records...)
	}
	return all
}

// planeBeforeTheLevel has a record of every kind that is backed up, except for that of the encryption.
func planeBeforeTheLevel(t *testing.T) *control.MemoryPlane {
	ctx, p := t.Context(), control.NewMemory().Plane()
	must(t, p.Bootstrap(ctx, control.Seed{ClusterID: "c", Shards: 1, Stores: []string{"s"}, AutoSplit: true}))
	for _, s := range []control.Setting{
		{Queue: &storagev1.QueueSettings{Name: "q"}}, {Tenant: &storagev1.TenantSettings{Name: "t"}}, {Rule: &storagev1.PauseRule{Id: "r"}},
	} {
		_, err := p.PutSetting(ctx, s, 0)
		must(t, err)
	}
	_, err := p.ChangeAccess(ctx, control.AccessChange{Revision: 1, Values: map[string][]byte{"binding/b": []byte(`{"certificate":"c"}`)}})
	must(t, err)
	_, err = p.PutRecord(ctx, control.Record{Key: control.ConsumerRecords + "c", Value: []byte(`{"owner":"o","created_ms":1,"committed_ms":2}`)})
	must(t, err)
	must(t, control.PutRegions(ctx, p, control.Regions{Home: "eu", Standby: "us", Epoch: 3}))
	must(t, SetArchiving(ctx, p, "/archive"))
	return p
}

func TestEveryCarriedKindSurvivesARestoreAndARescue(t *testing.T) {
	ctx, old := t.Context(), planeBeforeTheLevel(t)
	must(t, NoteEncryption(ctx, old, true))
	auto, err := old.GetAutoSplit(ctx)
	must(t, err)
	auto.NewNodeDelayMS = 5000
	must(t, old.PutAutoSplit(ctx, auto))
	want := backUp(t, old)
	for _, k := range kinds {
		isOfKind := func(r *carillonv1.ControlRecord) bool { return r.Kind == k.wire && (k.name == "" || r.Name == k.name) }
		if k.leftOut == "" && !slices.ContainsFunc(want, isOfKind) {
			t.Errorf("the backup has no example of %v", k.keys)
		}
	}
	records, err := DecodeRecords(want)
	must(t, err)
	dir, err := datadir.Lock(t.TempDir(), "n1")
	must(t, err)
	defer dir.Close()
	ident, fatal := dir.Ident(), func(err error) { panic(err) }
	check := func(after string, prepare func(*Plane)) {
		p, err := StartPlane(ctx, dir, "n1", fatal, discard)
		must(t, err)
		defer p.Close()
		prepare(p)
		snapshot, err := p.ReadSnapshot(ctx, nil)
		must(t, err)
		for _, reader := range []Reader{p, snapshot} { // archives and standbys read the snapshot
			if got := backUp(t, reader); fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("after %s, %T has\n%v, want\n%v", after, reader, got, want)
			}
		}
	}
	check("a restore", func(p *Plane) {
		must(t, p.Bootstrap(ctx, control.Seed{ClusterID: ident.ClusterID, Shards: 1, Stores: []string{ident.StoreUUID}}))
		_, err := p.Restore(ctx, Remains{Records: records, Carry: func(c string) (string, bool) { return c, false }})
		must(t, err)
	})
	check("the first start", func(p *Plane) { must(t, ResumeRegions(ctx, p, "eu", discard)) })
	_, err = etcdplane.RescueMember(ctx, etcdplane.ServerConfig{
		Dir: dir.EtcdDir(), Name: control.MemberName("n1", ident.StoreUUID), Token: ident.ClusterID, OnFatal: fatal, Logger: discard,
	}, etcdplane.Rescue{Store: ident.StoreUUID, Replicas: map[uint32]etcdplane.Survivor{1: {RID: 1}}})
	must(t, err)
	check("a rescue", func(*Plane) {})
}

func TestBackupsStayReadableByTheLastReleaseUntilTheLevelRises(t *testing.T) {
	records := backUp(t, planeBeforeTheLevel(t))
	if last := records[len(records)-1]; last.Kind != carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_AUTO_SPLIT {
		t.Errorf("the backup ends with %v", last)
	}
	if got := ArchivingOf(records, control.ArchiveTarget{Location: "/last"}); got != "/last" {
		t.Errorf("a failover would remember the archive %q", got)
	}
}

func TestUnknownAndDamagedClusterSettingsAreRefused(t *testing.T) {
	for name, value := range map[string]string{"future": "{}", "regions": `{"standby":"us"}`, "archiving": "[", "encryption": "1"} {
		_, err := DecodeRecords([]*carillonv1.ControlRecord{{Kind: clusterSetting, Name: name, Value: []byte(value)}})
		if err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestTheRestoredNodesRegionBecomesTheHome(t *testing.T) {
	var c Records
	must(t, c.addRegions("", []byte(`{"home":"eu","standby":"us","epoch":3,"failover":{"epoch":2},"switchover":{"to":"us"},"switched_ms":1}`)))
	for _, want := range []struct {
		control.Regions
		log string
	}{
		{control.Regions{Home: "eu", Standby: "us", Epoch: 3}, "are in force"},
		{control.Regions{Home: "us", Standby: "eu", Epoch: 4}, "the home has moved"},
		{control.Regions{Home: "asia", Standby: "us", Epoch: 4}, "the home has moved"},
		{control.Regions{}, "regions are dropped"},
	} {
		ctx, p, log := t.Context(), control.NewMemory().Plane(), &strings.Builder{}
		must(t, update(ctx, p, restoredRegionsRecord, func(r *control.Regions) { *r = c.Cluster.Regions }))
		must(t, ResumeRegions(ctx, p, want.Home, slog.New(slog.NewTextHandler(log, nil))))
		must(t, ResumeRegions(ctx, p, "that-of-a-later-node", discard))
		got, err := control.GetRegions(ctx, p)
		must(t, err)
		if got.Revision = 0; got != want.Regions || !strings.Contains(log.String(), want.log) {
			t.Errorf("got %+v and %q, want %+v", got, log, want)
		}
	}
}
