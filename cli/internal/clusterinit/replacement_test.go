//go:build unix

package clusterinit

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/node/peer"
)

func takeStep(t *testing.T, args string) {
	t.Helper()
	initialize(t, "--replace-authority "+args, exit.OK, "")
}

func expectRefusedStep(t *testing.T, args, message string) {
	t.Helper()
	want := readFiles(t)
	initialize(t, "--replace-authority "+args, exit.Precondition, message)
	if !maps.Equal(readFiles(t), want) {
		t.Errorf("the refused step %s changed files", args)
	}
}

// expectNoOutage checks that every node accepts every other, and that a caller with these authorities accepts them all.
func expectNoOutage(t *testing.T, machines []*machine, authorities string) {
	t.Helper()
	for _, to := range machines {
		for _, from := range machines {
			check(t, handshake(t.Context(), to.port.Addr().String(), from.credentials().ClientConfig()))
		}
		if !certs.IsSignedByAny(to.read(certFile), []byte(authorities)) {
			t.Fatalf("callers do not accept %s", to.name)
		}
	}
}

func TestReplacingTheAuthorityCutsNobodyOffAndLeavesNothingOld(t *testing.T) {
	machines := startMachines(t)
	for _, m := range machines {
		m.failover = peer.Failover{ClusterID: "cluster", Epoch: 2, ID: "failover"}
		m.restart()
	}
	before := readFiles(t)
	callers := before["admin/ca.pem"]
	for _, step := range []string{"trust", "switch", "retire"} {
		takeStep(t, step)
		want := readFiles(t)
		takeStep(t, step)
		takeStep(t, "trust")
		initialize(t, "", exit.OK, "the authority is being replaced")
		if !maps.Equal(readFiles(t), want) {
			t.Errorf("repeating the step %s changed files", step)
		}
		for _, m := range machines {
			rollOut(m)
			expectNoOutage(t, machines, callers)
		}
		callers = want["admin/ca.pem"]
	}
	initialize(t, "--replace-authority finish", exit.OK, "If the kit has leaked")
	initialize(t, "--replace-authority finish", exit.OK, "No replacement is in progress")
	initialize(t, "", exit.OK, "")
	expectNoOutage(t, machines, callers)
	replaced := []string{"recovery-kit/ca.pem", "recovery-kit/ca-key.pem", "recovery-kit/cluster-secret", "etc/n1/server-key.pem"}
	for name, text := range readFiles(t) {
		for _, old := range replaced {
			if strings.Contains(text, before[old]) {
				t.Errorf("%s still has the old %s", name, old)
			}
		}
	}
}

func TestAStepWaitsUntilEveryNodeRunsWithThePreviousOne(t *testing.T) {
	machines := startMachines(t)
	standby := machines[3]
	expectRefusedStep(t, "switch", "the step trust must come first")
	takeStep(t, "trust")
	expectRefusedStep(t, "retire", "the step switch must come first")
	for _, c := range [][2]string{
		{"switch", "it does not accept the new cluster secret yet"},
		{"retire", "it does not use the new cluster secret yet"},
		{"finish", "it still accepts the old cluster secret"},
	} {
		rollOut(machines[:3]...)
		standby.install(exit.OK, "")
		expectRefusedStep(t, c[0], "n4 at "+standby.port.Addr().String()+": "+c[1])
		standby.crash()
		expectRefusedStep(t, c[0], "it cannot be checked")
		standby.restart()
		takeStep(t, c[0])
	}
}

func TestAStepChecksWhatCallersSee(t *testing.T) {
	machines := startMachines(t)
	m := machines[0]
	oldCert, oldKey := string(m.read(certFile)), string(m.read(certKeyFile))
	m.write("own-ca.pem", string(m.read(authorityFile)))
	takeStep(t, "trust")
	rollOut(machines...)
	expectRefusedStep(t, "switch", "it does not accept client certificates from the new authority")
	m.write("own-ca.pem", string(m.read(authorityFile)))
	m.restart()
	takeStep(t, "switch")
	rollOut(machines...)
	m.write(certFile, oldCert)
	m.write(certKeyFile, oldKey)
	m.restart()
	expectRefusedStep(t, "retire", "its certificate is still from the old authority")
	rollOut(m)
	takeStep(t, "retire")
	rollOut(machines...)
	expectRefusedStep(t, "finish", "it still accepts client certificates from the old authority")
}

func TestASkippedNodeCatchesUpLater(t *testing.T) {
	machines := startMachines(t)
	down := machines[3]
	down.crash()
	for _, step := range []string{"trust", "switch", "retire", "finish"} {
		takeStep(t, step+" --skip-node n4")
		rollOut(machines[:3]...)
	}
	down.install(exit.Failed, "has missed the steps")
	check(t, os.Remove(down.path(secretFile)))
	rollOut(down)
	expectNoOutage(t, machines, readFiles(t)["admin/ca.pem"])
}

// The certificate of a node that has missed steps is from an authority that the new files lack. It must not be taken for the node's own.
func TestAnInterruptedInstallIsCompletedByRepeatingIt(t *testing.T) {
	machines := startMachines(t)
	down := machines[3]
	down.crash()
	for _, step := range []string{"trust", "switch", "retire"} {
		takeStep(t, step+" --skip-node n4")
		rollOut(machines[:3]...)
	}
	check(t, os.Remove(down.path(secretFile)))
	check(t, os.CopyFS("before", os.DirFS(down.path(""))))
	var complete installReport
	check(t, json.Unmarshal([]byte(runLine(t, "install --from prod/n4 --to etc/n4 --output json", exit.OK, "")), &complete))
	check(t, os.Rename(down.path(""), "after"))
	for count := range complete.Written {
		check(t, errors.Join(os.RemoveAll(down.path("")), os.CopyFS(down.path(""), os.DirFS("before"))))
		for _, name := range complete.Written[:count] {
			text, err := os.ReadFile(filepath.Join("after", name))
			check(t, err)
			down.write(name, string(text))
		}
		down.install(exit.OK, "")
		if !certs.IsSignedByAny(down.read(certFile), down.read(authorityFile)) {
			t.Errorf("interrupted after %v, the node keeps its certificate from the old authority", complete.Written[:count])
		}
	}
}

// A step first writes the kit's step file. An interruption can leave any other file as it was.
func TestAnInterruptedStepIsCompletedByRepeatingIt(t *testing.T) {
	newCluster(t)
	const unchecked = " --skip-node n1 --skip-node n2 --skip-node n3"
	for _, step := range []string{"trust", "switch", "retire"} {
		before := readFiles(t)
		takeStep(t, step+unchecked)
		after := readFiles(t)
		for name, text := range before {
			isLikeN1 := strings.HasPrefix(name, "n2") || strings.HasPrefix(name, "n3")
			if text == after[name] || strings.HasSuffix(name, "/"+stepFile) || isLikeN1 {
				continue
			}
			write(t, name, text)
			takeStep(t, step+unchecked)
			got := readFiles(t)
			if strings.HasPrefix(name, "n1/server") {
				_, err := certs.Pair{Cert: []byte(got["n1/server.pem"]), Key: []byte(got["n1/server-key.pem"])}.TLS()
				check(t, err)
				after["n1/server.pem"], after["n1/server-key.pem"] = got["n1/server.pem"], got["n1/server-key.pem"]
			}
			if !maps.Equal(got, after) || !certs.IsSignedByAny([]byte(got["n1/server.pem"]), []byte(got["recovery-kit/ca.pem"])) {
				t.Errorf("the step %s did not repair %s", step, name)
			}
		}
	}
}

func TestARestoreDuringAReplacementShutsOutBothSecrets(t *testing.T) {
	newCluster(t)
	takeStep(t, "trust")
	before := readFiles(t)
	check(t, errors.Join(os.RemoveAll("prod/n1"), os.RemoveAll("prod/n2"), os.RemoveAll("prod/n3")))
	initialize(t, "--new-cluster-secret", exit.OK, "Restore the archive")
	after := readFiles(t)
	for _, name := range []string{"n1/" + secretFile, "n1/" + additionalSecretFile} {
		if strings.Contains(before["n1/"+secretFile]+before["n1/"+additionalSecretFile], after[name]) {
			t.Errorf("%s is missing, or known to the old nodes", name)
		}
	}
}

func TestAnExpiredAuthorityCanBeReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := newCluster(t)["admin/ca.pem"]
		time.Sleep(11 * certs.DefaultLifetime)
		initialize(t, "--renew-certificates", exit.Failed, "has expired; replace it")
		takeStep(t, "trust")
		files := readFiles(t)
		successor := bytes.TrimPrefix([]byte(files["admin/ca.pem"]), []byte(old))
		if !certs.IsSignedByAny([]byte(files["n1/server.pem"]), successor) {
			t.Error("the node's certificate is not from the new authority")
		}
	})
}

func TestMisusedCertificateFlagsChangeNothing(t *testing.T) {
	t.Chdir(t.TempDir())
	initialize(t, "--renew-certificates", exit.Usage, "is for an existing cluster")
	newCluster(t)
	write(t, "recovery-kit/settings.yaml", "cluster-secret-file: /run/secret")
	want := readFiles(t)
	for args, message := range map[string]string{
		"--replace-authority next":                       "trust, switch, retire, finish",
		"--replace-authority trust --new-cluster-secret": "cannot be combined with --new-cluster-secret",
		"--replace-authority trust --skip-node n9":       `no node "n9"`,
		"--renew-certificates --host a.test":             "cannot be combined with --host",
		"--skip-node n1":                                 "needs --replace-authority",
	} {
		initialize(t, args, exit.Usage, message)
	}
	initialize(t, "--replace-authority trust", exit.Failed, "cluster-secret-file: remove this line")
	if !maps.Equal(readFiles(t), want) {
		t.Error("a refused run changed files")
	}
}
