package clusterinit

import (
	"os"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

func TestARetiredAdminTokenIsReplacedOnlyForARecovery(t *testing.T) {
	newCluster(t)
	keepOnlyTheKit := func() {
		for _, name := range []string{"n1", "n2", "n3", "admin"} {
			check(t, os.RemoveAll("prod/"+name))
		}
	}
	write(t, "recovery-kit/admin.token", "")
	keepOnlyTheKit()
	initialize(t, "", exit.OK, "")
	token, exists := readFiles(t)["n1/admin.token"]
	if !exists || token != "" {
		t.Errorf("a new node's admin token is %q (exists: %v), want an empty file", token, exists)
	}

	keepOnlyTheKit()
	initialize(t, "--new-cluster-secret", exit.OK, "")
	files := readFiles(t)
	token = files["recovery-kit/admin.token"]
	if token == "" || files["n1/admin.token"] != token || files["admin/admin.token"] != token {
		t.Error("after a recovery, the kit, the nodes and the admin do not share a new token")
	}
}

func TestWithoutAnAdminTokenANewNodeMustNameItsRegion(t *testing.T) {
	t.Chdir(t.TempDir())
	initialize(t, threeNodes+"--region eu --standby-region us --standby n4=127.0.0.1:4", exit.OK, "")
	write(t, "recovery-kit/admin.token", "")
	initialize(t, "--node n5=127.0.0.1:5", exit.Usage, "has been retired")
	initialize(t, "--node n5=127.0.0.1:5,region=eu", exit.OK, "")
}
