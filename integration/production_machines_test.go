//go:build s3

package integration

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	productionGuide = "../docs/operations/production.md"
	clusterGuide    = "../docs/operations/cluster.md"

	// loadGrants are the grants of the load's token.
	loadGrants = "--grant 'role=producer,tenant=*,queue=*' --grant 'role=worker,queue=*'"
)

// quoted returns the first code span of a section that begins with prefix.
func quoted(t *testing.T, page, section, prefix string) string {
	t.Helper()
	span := regexp.MustCompile("`(" + regexp.QuoteMeta(prefix) + "[^`]*)`").FindStringSubmatch(sectionText(t, page, section))
	if span == nil {
		t.Fatalf("%s has no `%s` in %q; update this test to follow the page", page, prefix, section)
	}
	return span[1]
}

// caller is the transport of a program that reloads its authorities and its token from files. Every fourth call opens a connection
// of its own, so that a change of certificates meets both old and new connections.
type caller struct {
	authorityFile, tokenFile string
	base                     *http.Transport
	calls                    atomic.Uint64
}

func newCaller(t *testing.T, authorityFile, tokenFile string) *caller {
	c := &caller{authorityFile: authorityFile, tokenFile: tokenFile}
	c.base = &http.Transport{DialTLSContext: c.dial, ForceAttemptHTTP2: true}
	t.Cleanup(c.base.CloseIdleConnections)
	return c
}

func (c *caller) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	text, err := os.ReadFile(c.authorityFile)
	if err != nil {
		return nil, err
	}
	authorities, err := certs.ParsePool(text)
	if err != nil {
		return nil, err
	}
	dialer := tls.Dialer{Config: &tls.Config{RootCAs: authorities, NextProtos: []string{"h2"}}}
	return dialer.DialContext(ctx, network, addr)
}

func (c *caller) RoundTrip(req *http.Request) (*http.Response, error) {
	token, err := os.ReadFile(c.tokenFile)
	if err != nil {
		return nil, err
	}
	req = req.Clone(req.Context())
	req.Close = c.calls.Add(1)%4 == 0
	return withToken{overTLS{c.base}, strings.TrimSpace(string(token))}.RoundTrip(req)
}

// machine is a node and a shell on its machine. Two directories stand for /etc/carillon and /var/lib/carillon.
type machine struct {
	*reader
	name, configDir string
}

// systemCommand matches the lines that would change the real machine.
var systemCommand = regexp.MustCompile(`(?m)^sudo (?:apt|systemctl) (\w+).*\n`)

// follows runs a block of the manual and returns its output. The test takes the place of systemd, and the binary is already installed.
func (m *machine) follows(block string) (out string) {
	m.t.Helper()
	if strings.Contains(block, "cluster install") && !strings.Contains(block, "--to ") {
		m.t.Fatalf("without --to, this would change the real /etc/carillon:\n%s", block)
	}
	commands := systemCommand.FindAllStringSubmatch(block, -1)
	for i, between := range systemCommand.Split(block, -1) {
		out += m.types(between)
		if i == len(commands) {
			break
		}
		switch commands[i][1] {
		case "install":
		case "enable", "start":
			m.launch()
		case "restart":
			m.stopCleanly()
			m.launch()
		default:
			m.t.Fatalf("the test cannot run %s", commands[i][0])
		}
	}
	return out
}

func (m *machine) restart() {
	m.t.Helper()
	m.follows(fences(m.t, runbook, "Restarting a node", 1)[0].text)
}

func (m *machine) file(name string) string { return readDoc(m.t, filepath.Join(m.configDir, name)) }

// installation is a cluster that was installed as production.md says, with an archive on MinIO, under an audited load.
type installation struct {
	*fleet
	// operator works in the directory that contains prod, with the admin's context. The load's ca.pem and app.token are there too.
	operator *reader
	// machines has the current members. The fleet also keeps removed nodes, because it names them by position.
	machines []*machine
	load     *auditedLoad
}

// newInstallation prepares three machines. Nothing is written or started.
func newInstallation(t *testing.T) *installation {
	if !isArchiveOnS3 {
		t.Skip("it runs in make drills")
	}
	p := &installation{fleet: &fleet{t: t}, operator: newReader(t, &server{t: t})}
	p.operator.profile = savedContext
	p.operator.ports = []string{
		"--data /var/lib/carillon ", "", // Nodes on one host cannot share it.
		"--archive-to s3://backups/prod", "--archive-to s3://backups/" + rand.Text() + " --archive-s3-endpoint $AWS_ENDPOINT_URL",
	}
	p.transport = newCaller(t, p.path("ca.pem"), p.path("app.token"))
	p.credentials = []client.Option{client.WithTransport(&http.Client{Transport: p.transport})}
	for i := 1; i <= 3; i++ {
		p.addMachine(fmt.Sprint("n", i), fmt.Sprintf("10.0.0.%d:7070", i))
	}
	return p
}

func startInstallation(t *testing.T) *installation {
	p := newInstallation(t)
	p.setUp()
	p.startLoad()
	return p
}

func (p *installation) path(name string) string { return filepath.Join(p.operator.dir, name) }

// addMachine prepares an empty machine that has an address of the manual. It takes the place of any machine with the same name.
func (p *installation) addMachine(name, shownAddr string) *machine {
	dir := p.t.TempDir()
	s := &server{
		t: p.t, addr: freeAddr(p.t), dir: filepath.Join(dir, "data"), config: filepath.Join(dir, "carillon.yaml"), defaultShards: true,
		http: &http.Client{Transport: newCaller(p.t, p.path("prod/admin/ca.pem"), p.path("monitor.token"))},
	}
	m := &machine{reader: newReader(p.t, s), name: name, configDir: dir}
	m.ports = []string{"sudo -u carillon ", "", "sudo ", "", "-o carillon ", "", "/etc/carillon", dir, "/var/lib/carillon", s.dir, "n1", name}
	p.operator.ports = append(p.operator.ports, shownAddr, s.addr)
	p.t.Cleanup(func() {
		s.kill()
		if p.t.Failed() && s.log != nil {
			p.t.Logf("the log of %s ends with:\n%s", name, s.seen())
		}
	})
	i := slices.IndexFunc(p.machines, func(old *machine) bool { return old.name == name })
	if i < 0 {
		p.machines, p.nodes = append(p.machines, m), append(p.nodes, s)
	} else {
		p.machines[i], p.nodes[i] = m, s
	}
	return m
}

// setUp follows the five commands, and creates the tokens of the load and of the test's own calls.
func (p *installation) setUp() {
	shown := fences(p.t, productionGuide, "Five commands", 3)
	p.operator.types(shown[0].text)
	p.operator.types("echo 'shards: 2' >> prod/recovery-kit/settings.yaml; carillon cluster init --dir prod")
	p.operator.types("cp prod/admin/ca.pem .; cp prod/admin/admin.token monitor.token")
	p.install(p.machines...)
	p.operator.outputs(shown[2].text, "n1", "n2", "n3")
	p.operator.types(`carillon tokens create monitor --role admin > new.token; mv new.token monitor.token
		carillon tokens create acme-app ` + loadGrants + " > app.token")
	p.awaitToken("app.token")
	p.awaitCleanStatus()
}

func (p *installation) startLoad() { p.load = p.startPacedLoad(500 * time.Millisecond) }

// initWith runs 'cluster init' for a later change.
func (p *installation) initWith(flags string) {
	p.t.Helper()
	p.operator.types(quoted(p.t, productionGuide, "Later changes", "carillon cluster init") + " " + flags)
}

// discardDirectories deletes the operator's copies of the nodes' directories, as the manual asks.
func (p *installation) discardDirectories() { p.operator.types("rm -rf prod/n?") }

// send moves a node's directory from the operator to its machine.
func (p *installation) send(m *machine) {
	p.operator.types(fmt.Sprintf("mv prod/%s '%s'", m.name, m.dir))
}

// install sets up new machines from the directories in prod, and waits until their nodes are ready.
func (p *installation) install(machines ...*machine) {
	for _, m := range machines {
		p.send(m)
		m.follows(fences(p.t, productionGuide, "Five commands", 3)[1].text)
	}
	for _, m := range machines {
		p.awaitAll([]*server{m.server})
	}
	p.discardDirectories()
}

// distribute copies a file of the operator to every machine.
func (p *installation) distribute(file string) {
	for _, m := range p.machines {
		p.operator.types(fmt.Sprintf("cp -p %s '%s'", file, m.dir))
	}
}

// members returns a fleet of the current members. It may misname them.
func (p *installation) members() *fleet {
	f := &fleet{t: p.t, credentials: p.credentials, transport: p.transport}
	for _, m := range p.machines {
		f.nodes = append(f.nodes, m.server)
	}
	return f
}

// updateClients gives the load the addresses of the current members.
func (p *installation) updateClients() { p.load.api.Store(p.members().anywhere()) }

// exitCodeWith returns the exit code of a call to one node with a token.
func (p *installation) exitCodeWith(m *machine, tokenFile string) int {
	cmd := p.operator.shell(p.operator.dir, "carillon jobs list --limit 1 --addr "+m.addr+" --token-file "+tokenFile)
	_ = cmd.Run() // The exit code is the result.
	return cmd.ProcessState.ExitCode()
}

func (p *installation) awaitToken(file string) {
	p.t.Helper()
	for _, m := range p.machines {
		await(p.t, m.name+" accepts "+file, func() bool { return p.exitCodeWith(m, file) == 0 })
	}
}

func (p *installation) awaitRefusal(tokenFile string) {
	p.t.Helper()
	for _, m := range p.machines {
		await(p.t, m.name+" refuses "+tokenFile, func() bool { return p.exitCodeWith(m, tokenFile) == 7 })
	}
}

// awaitCleanStatus waits until every node reports no alarm, exactly the current members, and that it would survive the loss of one.
func (p *installation) awaitCleanStatus() {
	p.t.Helper()
	for _, m := range p.machines {
		m.awaitStatus("a clean status at "+m.name, func(c *carillonv1.GetClusterResponse) bool {
			return len(c.GetAlarms()) == 0 && len(c.GetNodes()) == len(p.machines) && whole(c) &&
				survives(c, carillonv1.FailureScope_FAILURE_SCOPE_NODE)
		})
	}
}

func survives(c *carillonv1.GetClusterResponse, scope carillonv1.FailureScope) bool {
	return slices.ContainsFunc(c.GetSurvival(), func(s *carillonv1.Survival) bool { return s.GetScope() == scope && s.GetSurvives() })
}

// step runs a procedure under load, and waits until the status is clean. Some jobs hold their leases throughout. It returns the load's
// calls that failed meanwhile.
func (p *installation) step(name string, procedure func()) []failedCall {
	p.t.Helper()
	p.t.Log("step:", name)
	held := p.load.holdLeases()
	began, before := time.Now(), len(p.load.failures())
	stopApplication := p.startApplication(name)
	procedure()
	p.load.awaitMore()
	slowest := stopApplication()
	p.load.complete(held)
	p.awaitCleanStatus()
	failed := p.load.failures()[before:]
	rejected := slices.DeleteFunc(slices.Clone(failed), func(call failedCall) bool { return !rpcerror.IsResponse(call.err) })
	p.t.Logf("%s: took %v; without retries, %d calls failed, %d of them with a node's response; the SDK's slowest call took %v",
		name, time.Since(began).Round(time.Second), len(failed), len(rejected), slowest.Round(time.Millisecond))
	return failed
}

// startApplication keeps creating jobs through the SDK, whose retries must hide every stop of a node. stop returns the longest call's time.
func (p *installation) startApplication(step string) (stop func() time.Duration) {
	c := p.members().failoverClient()
	var slowest time.Duration
	stopCalls := p.load.repeat(func(ctx context.Context) {
		began := time.Now()
		_, err := c.Create(ctx, client.Job{Tenant: "application", Queue: "later", Schedule: client.After(24 * time.Hour)})
		if err != nil && ctx.Err() == nil {
			p.t.Errorf("%s: a create through the SDK failed: %v", step, err)
		}
		slowest = max(slowest, time.Since(began))
		pauseCtx(ctx, 100*time.Millisecond)
	})
	return func() time.Duration {
		stopCalls()
		return slowest
	}
}

// stepWithoutFailures is step for a procedure that stops no node, so that every call must succeed at its first try.
func (p *installation) stepWithoutFailures(name string, procedure func()) {
	p.t.Helper()
	for _, call := range p.step(name, procedure) {
		p.t.Errorf("%s: a %s failed after %v: %v", name, call.name, call.took, call.err)
	}
}

// end checks that every job ran once, and that the replicas agree.
func (p *installation) end() {
	p.t.Helper()
	p.load.finish()
	p.awaitCleanStatus()
	p.t.Log(p.operator.types("carillon cluster verify; carillon cluster status"))
}
