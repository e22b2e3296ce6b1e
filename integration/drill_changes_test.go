//go:build s3

package integration

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/launch"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestProceduresChangeTheInstallation(t *testing.T) {
	p := startInstallation(t)
	p.step("add a connector", p.addNotification)
	p.step("add a load balancer's name", p.addHostName)
	p.stepWithoutFailures("add a node", func() { p.addNode("a") })
	p.step("remove a node", p.removeNode)
	p.step("end the continuous backup", p.endContinuousBackup)
	p.end()
}

// change returns the first code span with a prefix in the table of later changes.
func (p *installation) change(prefix string) string {
	p.t.Helper()
	return quoted(p.t, productionGuide, "Later changes", prefix)
}

// rollOut runs a block on one machine at a time, with the node's new directory, and waits for the node.
func (p *installation) rollOut(block string) {
	p.t.Helper()
	for _, m := range p.machines {
		p.send(m)
		m.follows(block)
		p.awaitAll([]*server{m.server})
	}
}

// rollOutChange installs a later change, and restarts the nodes.
func (p *installation) rollOutChange() {
	p.t.Helper()
	p.rollOut(fences(p.t, productionGuide, "Later changes", 1)[0].text + fences(p.t, runbook, "Restarting a node", 1)[0].text)
}

func (p *installation) addNotification() {
	chat := &launch.Log{}
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(chat, r.Body) // The notifier repeats a message that was cut short.
	}))
	p.t.Cleanup(receiver.Close)
	const section = "Settings and connectors"
	settings := p.path("prod/recovery-kit/settings.yaml")
	p.operator.writes(settings, readDoc(p.t, settings)+fences(p.t, productionGuide, section, 1)[0].text)
	p.operator.types("umask 077; echo " + receiver.URL + " > prod/recovery-kit/slack.url")
	p.operator.types(quoted(p.t, productionGuide, section, "carillon cluster init"))
	p.rollOutChange()

	worker := p.operator.leaves(p.operator.dir, "carillon work --queue probes -- false")
	await(p.t, "the notification reports a dead letter", func() bool {
		p.operator.types("carillon jobs create --tenant probes --queue probes --max-attempts 1")
		return strings.Contains(chat.String(), "probes")
	})
	worker.ctrlC()
}

func (p *installation) addHostName() {
	flag := p.change("--host")
	p.initWith(flag)
	p.rollOutChange()
	host := strings.Fields(flag)[1]
	for _, m := range p.machines {
		requireOK(p.t, m.certificate().VerifyHostname(host))
		req, err := http.NewRequestWithContext(p.t.Context(), http.MethodGet, m.url("/v1/jobs"), nil)
		requireOK(p.t, err)
		req.Host = host
		res, err := m.http.Do(req)
		requireOK(p.t, err)
		requireOK(p.t, res.Body.Close())
		if res.StatusCode != http.StatusOK {
			p.t.Errorf("%s responds to the name %s with %s", m.name, host, res.Status)
		}
	}
}

// certificate returns the certificate that the node presents to a new connection.
func (m *machine) certificate() *x509.Certificate {
	m.t.Helper()
	conn, err := m.http.Transport.(*caller).dial(m.t.Context(), "tcp", m.addr)
	requireOK(m.t, err)
	defer conn.Close()
	return conn.(*tls.Conn).ConnectionState().PeerCertificates[0]
}

func (p *installation) addNode(zone string) {
	added := p.addMachine("n4", "10.0.0.4:7070")
	p.initWith(strings.Replace(p.change("--node n4"), "zone=a", "zone="+zone, 1))
	p.install(added)
	p.updateClients()
}

func (p *installation) removeNode() {
	removed := p.machines[3]
	p.operator.types(quoted(p.t, clusterGuide, "Changing the cluster", "carillon cluster drain n4"))
	p.operator.types(quoted(p.t, clusterGuide, "Changing the cluster", "carillon cluster remove-node n4"))
	removed.exitCode()
	p.forget(removed)
}

func (p *installation) endContinuousBackup() {
	p.operator.types(fmt.Sprintf("echo '%s' >> prod/recovery-kit/settings.yaml", p.change("archive-off")))
	p.initWith("--archive-to '' --archive-s3-endpoint ''")
	p.rollOutChange()
	p.nodes[0].awaitStatus("the continuous backup has ended", func(c *carillonv1.GetClusterResponse) bool {
		return c.GetArchive().GetLocation() == ""
	})
}

func TestProceduresAddAStandbyRegion(t *testing.T) {
	p := startInstallation(t)
	p.step("add a standby region", func() {
		for i := 1; i <= 3; i++ {
			p.addMachine(fmt.Sprint("n", 3+i), fmt.Sprintf("10.1.0.%d:7070", i))
		}
		p.initWith(fences(t, productionGuide, "A standby region", 1)[0].text)
		p.operator.types(p.change("carillon region set"))
		p.install(p.machines[3:]...)
		p.nodes[0].awaitStandbys(time.Now())
	})
	if !survives(p.nodes[0].status(), carillonv1.FailureScope_FAILURE_SCOPE_REGION) {
		t.Error("the cluster would not survive the loss of a region")
	}
	p.end()
}
