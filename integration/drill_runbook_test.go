//go:build s3

package integration

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestProceduresRecoverNodes(t *testing.T) {
	p := startInstallation(t)
	p.step("start a silent node", func() { p.startSilentNode(p.machines[0], func() {}) })
	p.step("start a node whose disk is lost", func() { p.startSilentNode(p.machines[1], p.machines[1].emptyDir) })
	p.step("restore the quorum", p.restoreQuorum)
	p.step("maintain a machine", p.maintainMachine)
	p.step("add a node to the zone of n3", func() { p.addNode("c") })
	p.step("give up a dead node", p.giveUpDeadNode)
	p.end()
}

func (p *installation) startSilentNode(m *machine, whileDown func()) {
	m.kill()
	whileDown()
	p.others(m.server)[0].awaitAlarmState("node-silent", true)
	p.load.awaitMore()
	m.start()
}

func (p *installation) restoreQuorum() {
	down := p.nodes[1:]
	for _, s := range down {
		s.kill()
	}
	p.nodes[0].awaitAlarmState("isolated", true)
	status := p.operator.shell(p.operator.dir, quoted(p.t, runbook, "A shard has no quorum", "carillon cluster status"))
	out, _ := status.CombinedOutput() // It fails for a cluster in this state.
	if !strings.Contains(string(out), "n2") || !strings.Contains(string(out), "n3") {
		p.t.Errorf("the status does not name the nodes that are down:\n%s", out)
	}
	launchAll(down)
	p.awaitAll(down)
}

func (p *installation) maintainMachine() {
	p.operator.types(quoted(p.t, clusterGuide, "Changing the cluster", "carillon cluster drain n1"))
	p.machines[0].restart()
	p.operator.types(quoted(p.t, clusterGuide, "Changing the cluster", "carillon cluster undrain n1"))
}

// giveUpDeadNode needs a fourth node.
func (p *installation) giveUpDeadNode() {
	dead := p.machines[2]
	dead.kill()
	p.operator.types(quoted(p.t, runbook, "node-silent", "carillon cluster replace-store"))
	p.nodes[0].awaitStatus("the replicas are rebuilt elsewhere", whole)
	p.operator.types(quoted(p.t, runbook, "node-silent", "carillon cluster remove-node"))
	p.forget(dead)

	dead.launch()
	if dead.exitCode() == 0 {
		p.t.Errorf("the old disk was not refused:\n%s", dead.seen())
	}
}

// forget takes a removed node out of the kit and the load's addresses.
func (p *installation) forget(m *machine) {
	p.initWith(strings.Replace(p.change("--remove"), "n4", m.name, 1))
	p.machines = slices.DeleteFunc(p.machines, func(other *machine) bool { return other == m })
	p.updateClients()
	p.discardDirectories()
}

func (p *installation) replaceMachine() {
	p.machines[2].kill()
	p.nodes[0].awaitAlarmState("node-silent", true)
	replacement := p.addMachine("n3", "10.0.0.4:7070")
	p.operator.types(quoted(p.t, runbook, "Replacing a machine", "carillon cluster init"))
	p.install(replacement)
	p.updateClients()
}

// A rescue may lose the last writes, so this drill requires only the work from before the replicas were compared.
func TestProceduresRescueTheLastDisk(t *testing.T) {
	p := newInstallation(t)
	p.setUp()
	ledger, survivor := newWorkLedger(), p.machines[0]
	stop := ledger.load(p.fleet, 1)
	await(t, "the archive has completed jobs", func() bool { return ledger.hasCompletedBefore(survivor.awaitRecoveryPoint(time.Time{})) })
	replicated := time.Now()
	p.operator.types("carillon cluster verify")
	for _, s := range p.nodes[1:] {
		s.kill()
		s.emptyDir()
	}

	const section = "Only one disk is left"
	survivor.stopCleanly()
	stop()
	rescue := strings.Replace(quoted(t, runbook, section, "carillon cluster rescue"), "DIR", "/var/lib/carillon", 1)
	survivor.types(rescue + " " + quoted(t, runbook, section, "--encryption-key-file") + " /etc/carillon/data.key --yes")
	survivor.start()
	launchAll(p.nodes[1:])
	p.awaitReady()
	p.operator.types(quoted(t, runbook, section, "carillon cluster verify"))
	p.operator.outputs(quoted(t, runbook, section, "carillon tokens list"), "acme-app")
	ledger.checkRecovery(p.fleet, replicated)
	survivor.awaitRecoveryPoint(time.Now())
}
