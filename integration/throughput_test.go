package integration

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// throughput returns a node's response to a caller, with the number of successes and the current backlog in it.
func (f *securedFleet) throughput(s *server, caller string) (res *carillonv1.GetThroughputResponse, succeeded, backlog uint64) {
	f.t.Helper()
	res = &carillonv1.GetThroughputResponse{}
	if status, body := f.send(s, caller, "GET /v1/throughput", ""); status != http.StatusOK || protojson.Unmarshal([]byte(body), res) != nil {
		f.t.Fatalf("throughput as %s: %d %s", caller, status, body)
	}
	for _, p := range res.Points {
		succeeded, backlog = succeeded+p.Succeeded, p.Backlog
	}
	return res, succeeded, backlog
}

// succeed claims and completes n executions of a queue.
func (f *securedFleet) succeed(queue string, n int) {
	f.t.Helper()
	await(f.t, "the executions are claimed", func() bool {
		var claimed struct {
			Leases []struct{ ExecutionID, LeaseToken string }
		}
		f.must("root", "POST /v1/workers/claim", fmt.Sprintf(`{"worker":"w","queues":[%q],"maxExecutions":%d,"wait":"5s"}`, queue, n), &claimed)
		for _, l := range claimed.Leases {
			body, _ := json.Marshal(map[string]any{"leaseToken": l.LeaseToken, "succeeded": struct{}{}})
			f.must("root", "POST /v1/executions/"+l.ExecutionID+"/complete", string(body), nil)
			n--
		}
		return n == 0
	})
}

// lastSuccess returns the one node that exports the last success of a monitored job, and its line, once there is exactly one.
func (f *securedFleet) lastSuccess(nodes []*server) (exporter *server, line string) {
	f.t.Helper()
	await(f.t, "one node exports the last success", func() bool {
		found := 0
		for _, s := range nodes {
			_, page := f.send(s, "root", "GET /metrics", "")
			for l := range strings.Lines(page) {
				if strings.HasPrefix(l, "carillon_job_last_success_timestamp_seconds{") {
					exporter, line, found = s, l, found+1
				}
			}
		}
		return found == 1
	})
	return exporter, line
}

func TestThroughputCoversTheClusterAndTheLastSuccessOutlivesItsLeader(t *testing.T) {
	parallel(t)
	f := startSecuredFleet(t, "--shards", "3")
	f.addCaller("mailer", `{"role":"ROLE_VIEWER","tenants":["acme"],"queues":["mail"]}`)
	for i := range 10 {
		for _, source := range [][2]string{{"acme", "mail"}, {"acme", "idle"}, {"beta", "mail"}} {
			f.must("root", "POST /v1/jobs", fmt.Sprintf(`{"id":"%s-%d","tenant":%q,"queue":%q}`, source[1], i, source[0], source[1]), nil)
		}
	}
	f.succeed("mail", 20)
	f.must("root", "POST /v1/jobs", `{"tenant":"acme","queue":"mail"}`, nil)
	for _, s := range f.nodes {
		for caller, want := range map[string][2]uint64{"root": {20, 11}, "mailer": {10, 1}} {
			await(t, fmt.Sprintf("%s sees successes and backlog of %v", caller, want), func() bool {
				_, succeeded, backlog := f.throughput(s, caller)
				return [2]uint64{succeeded, backlog} == want
			})
		}
	}

	f.must("root", "POST /v1/jobs", `{"id":"report","queue":"reports","labels":{"carillon/expect-success":"1d"},`+
		`"schedule":{"cron":{"lines":["0 0 29 2 *"]}}}`, nil)
	f.must("root", "POST /v1/jobs/report/trigger", "{}", nil)
	f.succeed("reports", 1)
	leader, before := f.lastSuccess(f.nodes)
	leader.kill()
	survivors := slices.DeleteFunc(slices.Clone(f.nodes), func(s *server) bool { return s == leader })
	if _, after := f.lastSuccess(survivors); after != before || strings.HasSuffix(after, " 0\n") {
		t.Errorf("the old leader exported %sand the new one %s", before, after)
	}
	if res, _, _ := f.throughput(survivors[0], "root"); !res.Incomplete || !slices.Contains(res.UnreachableNodes, fmt.Sprint("n", slices.Index(f.nodes, leader)+1)) {
		t.Errorf("with a node down: incomplete is %v, and %v are unreachable", res.Incomplete, res.UnreachableNodes)
	}
	if res, _, _ := f.throughput(survivors[0], "mailer"); !res.Incomplete || len(res.UnreachableNodes) > 0 {
		t.Errorf("for a limited caller: incomplete is %v, and %v are unreachable", res.Incomplete, res.UnreachableNodes)
	}
}
