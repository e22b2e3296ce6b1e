package etcdplane

import (
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestRestoreMapFillsOnlyAnEmptyControlPlane(t *testing.T) {
	t.Parallel()
	p := openEtcd(t, startServer(t, ServerConfig{Dir: t.TempDir()}))
	lost := control.FirstMap(control.Seed{ClusterID: "c", Shards: control.MaxShards, Stores: []string{"a"}})
	restored, err := p.RestoreMap(t.Context(), lost, "a")
	must(t, err)
	equal(t, restored, true)
	restored, err = p.RestoreMap(t.Context(), control.FirstMap(control.Seed{ClusterID: "d", Shards: 2, Stores: []string{"b"}}), "b")
	must(t, err)
	equal(t, restored, false)
	m, err := p.Map(t.Context())
	must(t, err)
	equal(t, m, lost)
}

func TestRestoreSettingsReconcilesVersions(t *testing.T) {
	t.Parallel()
	p := openEtcd(t, startServer(t, ServerConfig{Dir: t.TempDir()}))
	queue := func(name string, version uint64, paused, over bool) control.Setting {
		return control.Setting{
			Queue: &storagev1.QueueSettings{Name: name, Version: version, Paused: paused, Pause: &storagev1.Pause{Over: over}},
		}
	}
	for _, name := range []string{"behind", "same", "pause ended", "conflict", "ahead"} {
		_, err := p.PutSetting(t.Context(), queue(name, 0, false, false), 0)
		must(t, err)
	}
	_, err := p.PutSetting(t.Context(), queue("ahead", 0, false, false), 1)
	must(t, err)
	var applied, want []control.Setting
	for _, c := range [][2]control.Setting{
		{queue("missing", 7, true, true), queue("missing", 7, true, false)},
		{queue("behind", 3, true, false), queue("behind", 3, true, false)},
		{queue("same", 1, false, false), queue("same", 1, false, false)},
		{queue("pause ended", 1, false, true), queue("pause ended", 1, false, false)},
		{queue("conflict", 1, true, false), queue("conflict", 2, false, false)},
		{queue("ahead", 1, true, false), queue("ahead", 2, false, false)},
	} {
		applied, want = append(applied, c[0]), append(want, c[1])
	}
	for i := range 2 * settingsPerTxn {
		deleted := control.Setting{Tenant: &storagev1.TenantSettings{Name: fmt.Sprint("t", i), Version: 2, Deleted: true}}
		applied, want = append(applied, deleted), append(want, deleted)
	}
	for _, changes := range []int{3 + 2*settingsPerTxn, 0} {
		restored, err := p.RestoreSettings(t.Context(), applied)
		must(t, err)
		equal(t, len(restored), changes)
	}
	for _, w := range want {
		got, _, err := p.GetSetting(t.Context(), w.Kind(), w.Name())
		must(t, err)
		equal(t, text(got), text(w))
	}
}
