package integration

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The manual's commands set up three nodes and a standby, and the kit's README brings them back at other addresses.
func TestClusterInitSetsUpAndRecoversEveryProtection(t *testing.T) {
	parallel(t)
	r := newReader(t, &server{t: t, addr: freeAddr(t), http: newHTTPClient()})
	addrs := []string{freeAddr(t), freeAddr(t), freeAddr(t), freeAddr(t)}
	r.ports = []string{
		"10.0.0.1:7070", addrs[0], "10.0.0.2:7070", addrs[1], "10.0.0.3:7070", addrs[2],
		"--data /var/lib/carillon", "--standby-region us --standby n4=" + addrs[3], "s3://backups/prod", t.TempDir(),
	}
	shown := fences(t, "../docs/operations/production.md", "Five commands", 3) // The second block needs systemd.
	r.types(shown[0].text + "echo 'archive-every: 200ms' >> prod/recovery-kit/settings.yaml; carillon cluster init --dir prod")
	r.types("mkdir machines; mv prod/n? machines")
	nodes := r.serveInitialized("machines", addrs)
	r.outputs(savedContext+shown[2].text, "n1", "n2", "n3")
	r.followSecurityGuide()
	r.types(savedContext + "carillon jobs create --id survivor --in 24h")
	r.awaitInitialProtections("machines")

	for _, node := range nodes {
		requireOK(t, node.Cmd.Process.Kill())
		node.ends()
	}
	r.types("rm -r machines prod/admin")
	addrs[0], addrs[3] = freeAddr(t), freeAddr(t)
	steps := regexp.MustCompile(`(?m)(^ {7}.*\n)+`).FindAllString(readDoc(t, filepath.Join(r.dir, "prod/recovery-kit/README.md")), -1)
	r.types("cd prod; " + strings.TrimSpace(steps[0]) + " --node n1=" + addrs[0] + " --standby n4=" + addrs[3])
	r.types("cd prod; cp recovery-kit/archive.key .\n" + steps[1])
	r.serveInitialized("prod", addrs)
	r.awaitInitialProtections("prod")
	r.outputs(savedContext+"cd prod\n"+steps[3]+"carillon jobs get survivor", "released", "survivor")
}

// serveInitialized starts the nodes whose directories are in dir, and waits until they are ready at addrs.
func (r *reader) serveInitialized(dir string, addrs []string) (nodes []*programWorker) {
	for i := range addrs {
		nodes = append(nodes, r.leaves(r.dir, fmt.Sprintf("unset CARILLON_LISTEN; exec carillon serve --config %s/n%d/carillon.yaml", dir, i+1)))
	}
	for i, addr := range addrs {
		r.addr = addr
		if err := r.waitReady(); err != nil {
			r.t.Fatalf("n%d is not ready: %v\n%s", i+1, err, nodes[i].log)
		}
	}
	return nodes
}

// awaitInitialProtections checks replication, the standby n4, the archive, authentication over TLS, and encryption at rest.
func (r *reader) awaitInitialProtections(dir string) {
	began, status := time.Now(), new(carillonv1.GetClusterResponse)
	if !poll(func() bool {
		out, err := r.shell(r.dir, savedContext+"carillon cluster status -o json").Output()
		if err != nil {
			return false
		}
		requireOK(r.t, protojson.Unmarshal(out, status))
		votes := map[string]int{}
		for _, n := range status.GetNodes() {
			if n.GetControlRole() == carillonv1.ControlRole_CONTROL_ROLE_VOTER {
				votes[n.GetName()]++
			}
		}
		for _, replica := range status.GetShards()[0].GetMembers() {
			if !replica.GetLearner() && !replica.GetStandby() {
				votes[replica.GetNode()]++
			}
		}
		if votes["n4"] > 0 {
			r.t.Fatalf("the standby has a vote: %v", status)
		}
		return votes["n1"]+votes["n2"]+votes["n3"] == 6 && status.GetRegions().GetLag() != nil &&
			status.GetArchive().GetRecoveryPoint().AsTime().After(began)
	}) {
		r.t.Fatalf("the cluster lacks votes, its standby or a recent recovery point: %v", status)
	}
	r.isDenied("carillon jobs list --tls-ca prod/admin/ca.pem", "requires a bearer token")
	for i := range status.GetNodes() {
		r.outputs(fmt.Sprintf("cd %s/n%d; carillon encryption status --data data --encryption-key-file data.key", dir, i+1), "current")
	}
}
