package etcdplane

import (
	"context"
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

// countingKV counts the keys of settings that etcd reads or counts.
type countingKV struct {
	clientv3.KV
	keys int64
}

func (kv *countingKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	response, err := kv.KV.Get(ctx, key, opts...)
	if err == nil && strings.HasPrefix(key, keySettings) {
		kv.keys += response.Count
	}
	return response, err
}

func TestCreatingASettingDoesNotCountAllOthersEachTime(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	server := startServer(t, ServerConfig{Dir: t.TempDir()})
	p := openEtcd(t, server)
	var others []control.Setting
	for i := range 200 {
		others = append(others, queue(fmt.Sprint("other", i), 1, ""))
	}
	_, err := p.RestoreSettings(t.Context(), others)
	must(t, err)
	kv := &countingKV{KV: server.Client().KV}
	p.conn.Store(&connection{client: &clientv3.Client{KV: kv}})
	defer p.UseServer(server)
	for i := range 20 {
		_, err := p.PutSetting(t.Context(), queue(fmt.Sprint("q", i), 0, ""), 0)
		must(t, err)
	}
	equal(t, kv.keys, int64(len(others)))
}

func TestSpareCapacityEndsBeforeOtherWritersCanHaveUsedIt(t *testing.T) {
	var c spareCapacity
	c.set(control.Queue, 100, 3*settingsPerTxn)
	for revision, want := range map[int64]bool{99: false, 100: true, 102: true, 103: false} {
		equal(t, c.has(control.Queue, revision), want)
		equal(t, c.has(control.Tenant, revision), false)
	}
}
