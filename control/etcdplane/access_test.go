package etcdplane

import (
	"context"
	"encoding/json"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/bound"
)

func registerAtLevel(t *testing.T, p control.Plane, uuid string, boots uint64, level uint32) {
	t.Helper()
	s := store(uuid, boots)
	s.Level = level
	_, err := p.Register(t.Context(), s)
	must(t, err)
}

func TestAccessRecordsChangeByRevision(t *testing.T) {
	both(t, func(t *testing.T, c cluster) {
		plane := openRegistered(t, c, "s1")
		must(t, plane.Bootstrap(t.Context(), control.Seed{ClusterID: store("s1", 1).ClusterID, Shards: 1, Stores: []string{"s1"}}))
		p := plane
		records, err := p.ReadAccess(t.Context())
		must(t, err)
		equal(t, string(records.Values[control.FoundersKey]), `["s1"]`)

		change := control.AccessChange{
			Revision: records.Revision, Values: map[string][]byte{"a": []byte("1"), control.FoundersKey: nil},
		}
		notified := make(chan bool, 16)
		running(t, func(ctx context.Context) error { return p.WatchAccess(ctx, func() { notified <- true }) })
		next(t, notified)
		revision, err := p.ChangeAccess(t.Context(), change)
		must(t, err)
		next(t, notified)
		_, err = p.ChangeAccess(t.Context(), change)
		wantError(t, err, control.ErrAccessChanged)

		records, err = p.ReadAccess(t.Context())
		must(t, err)
		polled, err := p.AccessRevision(t.Context())
		must(t, err)
		if records.Revision != revision || polled != revision || !records.Fenced || len(records.Values) != 1 ||
			string(records.Values["a"]) != "1" {
			t.Fatalf("after the change to revision %d: %+v, polled %d", revision, records, polled)
		}
	})
}

func TestAFencedClusterHasAnotherIDForOlderBinaries(t *testing.T) {
	server := startServer(t, ServerConfig{Dir: t.TempDir()})
	p, id := openEtcd(t, server), store("s1", 1).ClusterID
	must(t, p.Bootstrap(t.Context(), control.Seed{ClusterID: id, Shards: 1, Stores: []string{"s1"}}))
	for i := range 2 {
		revision, err := p.AccessRevision(t.Context())
		must(t, err)
		_, err = p.ChangeAccess(t.Context(), control.AccessChange{Revision: revision})
		must(t, err)
		stored, err := server.Client().Get(t.Context(), keyCluster)
		must(t, err)
		var asOlderBinariesReadIt plainCluster
		must(t, json.Unmarshal(stored.Kvs[0].Value, &asOlderBinariesReadIt))
		equal(t, asOlderBinariesReadIt.ID, fenceNotice)

		registerAtLevel(t, p, "s1", uint64(i+1), bound.MaxLevel)
		m, err := p.Map(t.Context())
		must(t, err)
		equal(t, m.ClusterID, id)
	}
}
