package etcdplane

import (
	"testing"

	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
)

// etcd refuses to join a cluster without a version, so admission has to wait until the cluster has decided one.
func TestNoMemberIsAdmittedBeforeTheClusterHasAVersion(t *testing.T) {
	t.Parallel()
	n1, n2 := newNode(t, "n1", "11111111-a"), newNode(t, "n2", "22222222-a")
	n1.start("")
	server := n1.server.etcd.Server
	testwait.Until(t, "the cluster has a version", func() bool { return server.ClusterVersion() != nil })
	eraseClusterVersion(t, server)

	admission := n2.admitted(n1)
	if server.ClusterVersion() == nil {
		t.Fatal("a member was admitted to a cluster without a version")
	}
	n2.start(admission.InitialCluster)
}

// eraseClusterVersion recreates a state that lasts only milliseconds in a new cluster. etcd decides the version again within seconds.
func eraseClusterVersion(t *testing.T, server *etcdserver.EtcdServer) {
	t.Helper()
	cluster, ok := server.Cluster().(*membership.RaftCluster)
	if !ok {
		t.Fatalf("etcd's cluster has the unexpected type %T", server.Cluster())
	}
	cluster.Lock()
	defer cluster.Unlock()
	tx := server.Backend().BatchTx()
	tx.LockOutsideApply()
	tx.UnsafeDelete(schema.Cluster, schema.ClusterClusterVersionKeyName)
	tx.Unlock()
	server.Backend().ForceCommit()
	cluster.UnsafeLoad()
}
