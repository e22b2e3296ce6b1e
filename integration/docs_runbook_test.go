package integration

import (
	"os"
	"strings"
	"testing"
)

const runbook = "../docs/operations/runbook.md"

func TestTheRunbookBacksUpAndRestores(t *testing.T) {
	parallel(t)
	old := newReader(t, startServer(t, "", "--shards", "2"))
	old.types("carillon jobs create --id due --in 0s && carillon jobs create --id later --in 24h")
	old.types(fences(t, runbook, "Taking a backup", 1)[0].text)
	old.kill()
	if err := os.RemoveAll(old.server.dir); err != nil {
		t.Fatal(err)
	}

	r := &reader{server: &server{t: t, addr: freeAddr(t), http: newHTTPClient()}, dir: old.dir}
	shown := fences(t, runbook, "Restoring a backup", 3)
	r.types(shown[0].text)
	node := r.serves(shown[1].text)
	r.outputs(shown[2].text, "default~due~")
	r.outputs("carillon jobs get later", "active")
	node.ctrlC()
}

func TestTheRunbookRepairsAShard(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "1")
	r := newReader(t, s)
	await(t, "the node accepts a job that needs level 2", func() bool {
		return r.shell(r.dir, "carillon jobs create --id later --in 24h --attempt-timeout 1m").Run() == nil
	})
	s.stopCleanly()
	plantWrongCounter(t, s.dir, 1)
	s.start()

	shown := fences(t, runbook, "verify", 2)
	plan := r.shell(r.dir, shown[0].text)
	if out, _ := plan.CombinedOutput(); plan.ProcessState.ExitCode() != 1 || !strings.Contains(string(out), "correct the jobs counter") {
		t.Fatalf("%s\nexits with %d:\n%s", shown[0].text, plan.ProcessState.ExitCode(), out)
	}
	r.outputs("cat findings.json", "violations")
	r.outputs(shown[1].text, "passed verification")
	r.types("carillon cluster verify")
}
