//go:build s3

package integration

import (
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/internal/launch"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// production is a cluster from 'cluster init': three nodes in eu, three in us, an archive on MinIO, a relay and a notification.
type production struct {
	*twoRegions
	// operator works in the directory that contains prod, with the admin's context.
	operator *reader
	// chat has the notifications that were posted.
	chat *launch.Log
}

// overTLS sends the fixtures' http:// requests over TLS.
type overTLS struct{ http.RoundTripper }

func (o overTLS) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	req.URL.Scheme = "https"
	return o.RoundTripper.RoundTrip(req)
}

func startProduction(t *testing.T) *production {
	if !isArchiveOnS3 {
		t.Skip("it runs in make drill-production")
	}
	operator, f := newReader(t, &server{t: t}), newFleet(t, 6)
	operator.profile = savedContext
	p := &production{twoRegions: &twoRegions{fleet: f, eu: f.nodes[:3:3], us: f.nodes[3:]}, operator: operator, chat: &launch.Log{}}
	command := "carillon cluster init --dir prod --region eu --standby-region us --archive-to s3://backups/prod --archive-s3-endpoint $AWS_ENDPOINT_URL"
	for i, s := range f.nodes {
		command += fmt.Sprintf(" --%s %s=%s,zone=%c", []string{"node", "standby"}[i/3], f.name(s), s.addr, 'a'+i%3)
		s.dir, s.config, s.defaultShards = p.path(f.name(s), "data"), p.path(f.name(s), "carillon.yaml"), true
	}
	operator.types(command)
	p.addConnectors()
	p.useAdminCredentials()
	t.Cleanup(func() {
		for _, s := range f.nodes {
			if t.Failed() && s.log != nil {
				t.Logf("the log of %s ends with:\n%s", f.name(s), s.seen())
			}
		}
	})
	f.start()
	p.awaitHome("eu", p.eu[0])
	operator.types(`carillon tokens create kept --role viewer --tenant default --queue "*" > kept.token
		carillon tokens create revoked --role viewer --tenant default --queue "*" > revoked.token
		carillon tokens revoke revoked`)
	return p
}

func (p *production) path(names ...string) string {
	return filepath.Join(p.operator.dir, "prod", filepath.Join(names...))
}

// addConnectors configures a webhook that refuses every job, and a notification that reports the resulting dead letters.
func (p *production) addConnectors() {
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hook" {
			w.WriteHeader(http.StatusUnprocessableEntity)
		} else {
			_, _ = io.Copy(p.chat, r.Body) // The notifier repeats a message that was cut short.
		}
	}))
	p.t.Cleanup(receiver.Close)
	requireOK(p.t, os.WriteFile(p.path("recovery-kit", "settings.yaml"), fmt.Appendf(nil, `shards: 3
relays: [{name: hooks, queue: hooks, url: "%s/hook", allow-private: true}]
notifications: [{name: ops, tenant: probes, slack-url: "%[1]s/chat"}]
`, receiver.URL), 0o600))
	p.operator.types("carillon cluster init --dir prod")
}

func (p *production) useAdminCredentials() {
	authority, err := certs.ParsePool([]byte(readDoc(p.t, p.path("admin", "ca.pem"))))
	requireOK(p.t, err)
	token := strings.TrimSpace(readDoc(p.t, p.path("admin", "admin.token")))
	p.credentials = []client.Option{client.WithTLS(&tls.Config{RootCAs: authority}), client.WithToken(token)}
	for _, s := range p.nodes {
		s.http.Transport = withToken{overTLS{&http.Transport{TLSClientConfig: &tls.Config{RootCAs: authority}, ForceAttemptHTTP2: true}}, token}
	}
}

// checkProtections checks every protection of the running nodes. Without standby nodes, that gap must be reported and alarmed.
func (p *production) checkProtections(running []*server) {
	p.t.Helper()
	witness, hasStandby := running[0], len(running) == len(p.nodes)
	witness.awaitRecoveryPoint(time.Now())
	witness.awaitStatus("the cluster survives what it should", func(c *carillonv1.GetClusterResponse) bool {
		return len(c.GetSurvival()) == 4 && !slices.ContainsFunc(c.GetSurvival(), func(s *carillonv1.Survival) bool {
			return s.GetSurvives() != (hasStandby || s.GetScope() != carillonv1.FailureScope_FAILURE_SCOPE_REGION)
		})
	})
	witness.awaitAlarmState("standby-behind", !hasStandby)

	for _, s := range running {
		list := "CARILLON_CONFIG=none.json carillon jobs list --limit 1 --addr " + s.addr
		p.operator.types(list + " --tls-ca prod/admin/ca.pem --token-file kept.token")
		p.operator.isDenied(list+" --tls-ca prod/admin/ca.pem --token-file revoked.token", "token")
		p.operator.isDenied(list+" --tls-ca prod/admin/ca.pem", "requires a bearer token")
		if out, err := p.operator.shell(p.operator.dir, list+" --token-file kept.token").CombinedOutput(); err == nil {
			p.t.Errorf("%s serves a call without TLS:\n%s", p.name(s), out)
		}
		p.operator.outputs("cd prod/"+p.name(s)+"; carillon encryption status --data data --encryption-key-file data.key", "current")
	}

	probe := rand.Text()
	p.operator.types("carillon jobs create --tenant probes --queue hooks --max-attempts 1 --id " + probe)
	await(p.t, "the relay fails the job, and the notification reports it", func() bool { return strings.Contains(p.chat.String(), probe) })
	p.t.Log(p.operator.types("carillon cluster verify; carillon cluster status"))
}
