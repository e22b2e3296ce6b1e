package integration

import (
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/carillon-scheduler/carillon/node"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// adminCLI runs a command against the first node, with the admin token.
func (f *securedFleet) adminCLI(args ...string) string {
	f.t.Helper()
	s := f.nodes[0]
	certificate := s.Cmd.Args[slices.Index(s.Cmd.Args, "--tls-cert")+1]
	return s.cli(append(args, "--addr", "https://"+s.addr, "--tls-ca", certificate, "--token", f.tokens["root"], "--timeout", hangTimeout.String())...)
}

func TestACutOffNodeWithholdsPayloadsAndLimitsTokensButAllowsAFailover(t *testing.T) {
	parallel(t)
	f := startSecuredFleet(t, "--shards", "1", "--max-access-staleness", "5s")
	s, v := f.nodes[0], newVisitor(f)
	f.addCaller("oncall", `{"role":"ROLE_ADMIN"}`)
	f.must("root", "POST /v1/jobs", `{"id":"report","queue":"q","payloadText":"secret payload"}`, nil)
	var claimed struct {
		Leases []struct{ ExecutionID, LeaseToken string }
	}
	f.must("root", "POST /v1/workers/claim", `{"worker":"w","queues":["q"],"wait":"50s"}`, &claimed)
	id := claimed.Leases[0].ExecutionID
	execution := "/v1/executions/" + url.PathEscape(id)
	f.must("root", "POST "+execution+"/complete",
		`{"leaseToken":"`+claimed.Leases[0].LeaseToken+`","succeeded":{"resultText":"secret result"},"logs":[{"number":1,"text":"secret line"}]}`, nil)
	f.await(s, "root", "GET "+execution+"?stale=true", http.StatusOK, "STATE_SUCCEEDED")

	f.nodes[1].kill()
	f.nodes[2].kill()
	for _, alarm := range []string{"access-stale", "isolated"} {
		f.await(s, "oncall", "GET /metrics", http.StatusOK, `carillon_alarm_raised{alarm="`+alarm+`"} 1`)
	}
	v.expect(s, "/v1/jobs/report?stale=true", nil, http.StatusServiceUnavailable, "--max-access-staleness", "Authorization", "Bearer "+f.tokens["oncall"])
	f.await(s, "oncall", "GET /v1/cluster", http.StatusOK, "access-stale")
	if status, got := f.send(s, "oncall", "POST /v1/cluster/regions/failover", `{}`); status != http.StatusBadRequest {
		t.Errorf("a failover does not reach its handler: %d %s", status, got)
	}

	for _, out := range []string{f.adminCLI("jobs", "get", "report", "--max-staleness", "1h"), f.adminCLI("executions", "get", id, "--stale")} {
		if !strings.Contains(out, "(withheld while") || !strings.Contains(out, "cannot be recorded") || strings.Contains(out, "secret") {
			t.Errorf("the command prints:\n%s", out)
		}
	}
	_, body := f.send(s, "root", "GET "+execution+"?stale=true", "")
	var e carillonv1.Execution
	if err := protojson.Unmarshal([]byte(body), &e); err != nil {
		t.Fatal(err)
	}
	if !e.Redacted || len(e.Result) > 0 {
		t.Errorf("the result is not withheld: %s", body)
	}
	admin := []string{"Authorization", "Bearer " + f.tokens["root"]}
	for page, text := range map[string]string{
		"jobs": "its own copy", "job?id=report": "its own copy", "executions": "its own copy",
		"job?id=report&view=settings": "hidden, because reading them", "execution?id=" + url.QueryEscape(id): "hidden, because reading them",
	} {
		v.expect(s, "/console/"+page, nil, http.StatusOK, text, admin...)
	}
	for _, path := range []string{"/console/job-edit?id=report", "/console/download?job=report&field=payload", execution + "/logs?stale=true"} {
		v.expect(s, path, nil, http.StatusServiceUnavailable, "", admin...)
	}
}

func TestTheLimitOnStaleAccessRecordsIsAtLeastFiveSeconds(t *testing.T) {
	for _, limit := range []time.Duration{-time.Second, 5*time.Second - 1} {
		config := node.DefaultConfig()
		config.InMemory, config.Logger, config.Security.MaxAccessStaleness = true, slog.New(slog.DiscardHandler), limit
		if err := config.Validate(); err == nil || !strings.Contains(err.Error(), "max-access-staleness: must be at least 5s") {
			t.Errorf("%v: got %v", limit, err)
		}
	}
}

func TestRevokedTokensAreAcceptedForFifteenMinutesAtMostByDefault(t *testing.T) {
	if limit := node.DefaultConfig().Security.MaxAccessStaleness; limit != 15*time.Minute {
		t.Errorf("the default limit is %v", limit)
	}
}
