package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/internal/base/dburl"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testdb"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/testnode"
)

const trioToken = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFG"

// trio is three runs of serve with TLS, enforced authentication and the same configuration file.
type trio struct {
	tlsNode
	addresses map[string]string
	nodes     map[string]*testnode.Node[struct{}]
	log       launch.Log
}

func startTrio(t *testing.T, settings string) *trio {
	c := &trio{tlsNode: tlsNode{t: t}, addresses: map[string]string{}, nodes: map[string]*testnode.Node[struct{}]{}}
	c.expect(exit.OK, "certs create --dir . --host 127.0.0.1")
	saveText(t, "admin.token", trioToken)
	saveText(t, "cluster-secret", strings.ToLower(trioToken))
	settings += "tls-cert: server.pem\ntls-key: server-key.pem\nadmin-token-file: admin.token\ncluster-secret-file: cluster-secret\n" +
		"disk-reserve-bytes: 0\npeers:\n"
	var all []string
	for _, name := range []string{"n1", "n2", "n3"} {
		address := testserver.Addr(t)
		c.addresses[name], all, settings = address, append(all, address), settings+"  "+name+": "+address+"\n"
	}
	saveText(t, "carillon.yaml", settings)
	for name, address := range c.addresses {
		args := words("carillon serve --config carillon.yaml --name " + name + " --data " + name + " --listen " + address)
		c.nodes[name] = testnode.Start(t, func(ctx context.Context, _ func(struct{})) error {
			if code := Run(ctx, args, strings.NewReader(""), &c.log, &c.log); code != exit.OK {
				return fmt.Errorf("%s: exit %d\n%s", name, code, &c.log)
			}
			return nil
		}).StopEarly()
	}
	for name := range c.addresses {
		c.await("address", func() string { return fmt.Sprint(os.ReadDir(name)) })
	}
	c.expect(exit.OK, "contexts set admin --tls-ca ca.pem --token-file admin.token --tenant acme --addr "+strings.Join(all, ","))
	c.expect(exit.OK, "contexts use admin")
	return c
}

// await waits until read returns a text that matches, and returns the submatches.
func (c *trio) await(pattern string, read func() string) []string {
	c.t.Helper()
	return awaitMatch(c.t, time.Minute, pattern, read)
}

func (c *trio) awaitOutput(line, pattern string) []string {
	c.t.Helper()
	return c.await(pattern, func() string { return c.expect(exit.OK, line) })
}

// metrics returns those of the first node.
func (c *trio) metrics() string {
	authority, _ := os.ReadFile("ca.pem") // ParsePool fails without it
	roots, err := certs.ParsePool(authority)
	req, invalid := http.NewRequest(http.MethodGet, "https://"+c.addresses["n1"]+"/metrics", nil)
	if err := cmp.Or(err, invalid); err != nil {
		c.t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+trioToken)
	res, err := (&http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		c.t.Fatal(err)
	}
	defer res.Body.Close()
	page, _ := io.ReadAll(res.Body) // the caller tries again
	return string(page)
}

func TestConnectorsOutliveFailuresAndTheActiveNode(t *testing.T) {
	testtier.Slow(t)
	emptyContexts(t)
	var received launch.Log
	var shopWorks, chatIsDown atomic.Bool
	held, release := context.WithCancel(t.Context())
	defer release()
	destination := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.URL.Path == "/hidden-path" && chatIsDown.Load() {
			http.Error(w, "Cannot POST "+r.URL.Path, http.StatusBadGateway)
			return
		}
		fmt.Fprintf(&received, "%s %.3s %s\n", r.URL.Path, r.Header.Get("Webhook-Signature"), body)
		switch {
		case r.URL.Path == "/shop" && !shopWorks.Load():
			http.Error(w, "out of stock", http.StatusUnprocessableEntity)
		case strings.Contains(string(body), "Job `slow` failed"):
			<-held.Done()
		}
	}))
	t.Cleanup(destination.Close)
	db, databaseURL := testdb.New(t, dburl.SQLite)
	saveText(t, "db.url", databaseURL)
	saveText(t, "chat.url", destination.URL+"/hidden-path\n")
	c := startTrio(t, `
shutdown-timeout: 1m
relays: [{name: orders, queue: orders, url: "`+destination.URL+`/shop", allow-private: true, secret-file: hook.secret}]
notifications: [{name: ops, tenant: acme, slack-url-file: chat.url}]
outboxes: [{name: shop, database-url-file: db.url, tenant: acme}]
`)

	// A missing table and a missing file are reported until they exist.
	c.awaitOutput("cluster status", `(?s)outbox/shop +n1 +failing[^\n]*carillon_outbox.*relay/orders +n3 +failing[^\n]*hook.secret.*connector-failing`)
	c.awaitOutput("cluster status -o json", "CONNECTOR_STATE_FAILING")
	awaitText(t, `carillon_connector_state{connector="relay/orders",state="failing"} 1`, c.metrics)
	c.awaitOutput("events consumers list", "ops-slack")
	saveText(t, "hook.secret", "whsec_"+strings.Repeat("A", 32))
	mustExec(t, db, c.expect(exit.OK, "outbox schema --database sqlite"))

	// A row becomes a job, whose webhook fails. The second failure is grouped, and a row outside the grant is parked.
	mustExec(t, db, `INSERT INTO carillon_outbox (job) VALUES ('{"tenant":"acme","id":"first","queue":"orders"}'), ('{"tenant":"other"}')`)
	c.await("(?s)/shop v1,.*Job `first` failed.*out of stock", received.String)
	c.awaitOutput("outbox list --database-url-file db.url", "permission_denied.*connector:outbox/shop")
	awaitText(t, `carillon_outbox_rows{connector="outbox/shop",state="parked"} 1`, c.metrics)
	c.awaitOutput("audit list --actor connector:notification/ops", "CreateEventConsumer")
	c.expect(exit.OK, "dead-letters requeue --all")
	c.awaitOutput("dead-letters list", "first")

	// The active node stops in the middle of a message, which it finishes.
	var active string
	c.await("^1$", func() string {
		running := regexp.MustCompile(`notification/ops +(n\d) +running`).FindAllStringSubmatch(c.expect(exit.OK, "cluster status"), -1)
		for _, match := range running {
			active = match[1]
		}
		return fmt.Sprint(len(running))
	})
	c.expect(exit.OK, "jobs create --id slow --queue orders --in 0s")
	c.await("Job `slow` failed", received.String)
	c.nodes[active].Cancel()
	c.expect(exit.OK, "jobs get slow")
	release()
	c.nodes[active].Stop()

	// The others continue with all three connectors, and remember both failures of the first job.
	shopWorks.Store(true)
	chatIsDown.Store(true)
	c.expect(exit.OK, "dead-letters requeue --all")
	mustExec(t, db, `INSERT INTO carillon_outbox (job) VALUES ('{"tenant":"acme","queue":"orders","payloadJson":"afterwards"}')`)
	status := c.awaitOutput("cluster status", `notification/ops +n\d +failing.*502.*`)[0]
	chatIsDown.Store(false)
	for _, once := range []string{"afterwards", "Job `first` recovered after 2 failed runs", "Job `slow` recovered", "Job `first` failed", "Job `slow` failed"} {
		c.await(once, received.String)
		if n := len(regexp.MustCompile(once).FindAllString(received.String(), -1)); n != 1 {
			t.Errorf("%s arrived %d times:\n%s", once, n, &received)
		}
	}
	if text := status + c.log.String(); strings.Contains(text, "hidden-path") {
		t.Errorf("the chat's URL is in the status or the log:\n%s", text)
	}
}
