package integration

import (
	"os"
	"strings"
	"testing"
)

const (
	runbook      = "../docs/operations/runbook.md"
	restoreGuide = "../docs/operations/restore.md"
)

func TestTheRunbookBacksUpAndRestores(t *testing.T) {
	parallel(t)
	old := newReader(t, startServer(t, "", "--shards", "2"))
	backUp := fences(t, "../docs/operations/backup.md", "Creating a full backup", 1)[0].text
	old.types(backUp) // an earlier backup must not be in the way, nor be restored
	old.types("carillon jobs create --id due --in 0s && carillon jobs create --id later --in 24h")
	old.types(backUp)
	old.kill()
	if err := os.RemoveAll(old.server.dir); err != nil {
		t.Fatal(err)
	}

	r := &reader{server: &server{t: t, addr: freeAddr(t), http: newHTTPClient()}, dir: old.dir}
	shown := fences(t, restoreGuide, "Steps", 3)
	r.types(shown[0].text)
	node := r.serves(shown[1].text)
	r.outputs(shown[2].text, "default~due~")
	r.outputs("carillon jobs get later", "active")
	node.ctrlC()
}

func TestTheRunbookReplacesAMachineAndGoesBackToOneNode(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "2")
	f.nodes[0].cli("jobs", "create", "--id", "due", "--in", "0s")
	f.nodes[2].stopCleanly()
	r := newReader(t, &server{t: t, addr: freeAddr(t), http: newHTTPClient()})
	r.ports = []string{"10.0.0.1:7070", f.nodes[0].addr, "10.0.0.2:7070", f.nodes[1].addr, "10.0.0.4:7070", r.addr}
	r.types("cp -p '" + f.secret + "' cluster-secret")
	replacement := r.serves(fences(t, runbook, "Replacing a machine", 1)[0].text)
	r.awaitStatus("three voters everywhere", whole)

	shown := fences(t, restoreGuide, "Going back to one node", 3)
	r.types(shown[0].text)
	replacement.ctrlC()
	f.nodes[0].kill()
	f.nodes[1].kill()
	single := r.serves(shown[1].text)
	r.types(shown[2].text)
	r.claimForAnHour("w", "default")
	single.ctrlC()
}

func TestTheRunbookRepairsAShard(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "1")
	r := newReader(t, s)
	requireOK(t, r.shell(r.dir, "carillon jobs create --id later --in 24h --attempt-timeout 1m").Run())
	s.stopCleanly()
	plantWrongCounter(t, s.dir, 1)
	s.start()

	shown := fences(t, "../docs/operations/repair.md", "Steps", 2)
	plan := r.shell(r.dir, shown[0].text)
	if out, _ := plan.CombinedOutput(); plan.ProcessState.ExitCode() != 1 || !strings.Contains(string(out), "correct the jobs counter") {
		t.Fatalf("%s\nexits with %d:\n%s", shown[0].text, plan.ProcessState.ExitCode(), out)
	}
	r.outputs("cat findings.json", "violations")
	r.outputs(shown[1].text, "passed verification")
	r.types("carillon cluster verify")
}
