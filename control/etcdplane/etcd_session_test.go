package etcdplane

import (
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestABeatRestoresTheLeaseWithoutWaitingForATimer(t *testing.T) {
	server := startServer(t, ServerConfig{Dir: t.TempDir()})
	p := openEtcdTTL(t, server, 24*time.Hour)
	_, err := p.Register(t.Context(), store("a", 1))
	must(t, err)
	running(t, p.Run)
	lease := p.session.current()
	for range 2 {
		revoked, err := server.Client().Revoke(t.Context(), lease)
		must(t, err)
		live := server.Client().Watch(t.Context(), keyLive+"a", clientv3.WithRev(revoked.Header.Revision+1))
		p.Beat()
		lease = clientv3.LeaseID(next(t, live).Events[0].Kv.Lease)
	}
}
