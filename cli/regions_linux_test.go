package cli

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc"
)

func TestRegionCommandsOnANodeWithoutRegions(t *testing.T) {
	s := startReal(t)
	s.wantLine("region status", exit.OK, `^no regions are set`)
	s.wantLine("region status -o json", exit.OK, `^{}\n$`)
	s.wantLine("region set --home eu", exit.Usage, `standby`)
	s.wantLine("region set --home eu --standby eu", exit.Usage, `--standby.* must differ`)
	s.wantLine("region set --home eu --standby us", exit.Precondition, `.`)
	s.wantLine("region switchover --to us", exit.Precondition, `.`)
	s.wantLine("region failover --to us", exit.Usage, `--old-home-stopped is required`)
	s.wantLine("region failover --to us --dry-run", exit.Precondition, `.`)
}

// failoverNode advances by one phase with each call, and restarts in between. Real failovers are tested in package integration.
type failoverNode struct {
	region     string
	mu         sync.Mutex
	phase      carillonv1.Failover_Phase
	restarting bool
}

func (n *failoverNode) FailOver(_ context.Context, req *carillonv1.FailOverRequest) (*carillonv1.Failover, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case req.To != n.region:
		return nil, connect.NewError(connect.CodeFailedPrecondition, "this node is in "+n.region)
	case !req.DryRun && req.PlanId != n.planID():
		return nil, connect.NewError(connect.CodeFailedPrecondition, "the plan has changed")
	case n.restarting:
		n.restarting = false
		return nil, connect.NewError(connect.CodeUnavailable, "restarting")
	case !req.DryRun:
		n.phase, n.restarting = n.phase+1, true
	}
	point := timestamppb.New(time.Date(2027, 1, 10, 9, 0, 0, 0, time.UTC))
	return &carillonv1.Failover{
		From: "eu", To: "us", Epoch: 2, Phase: n.phase, PlanId: n.planID(), Nodes: []string{"n4"}, AbandonedNodes: []string{"n1", "n2"},
		RecoveryPoint: point, ControlTime: point, Shards: []*carillonv1.ShardLoss{{Shard: 1, Node: "n4", LastIndex: 7, RecoveryPoint: point}, {Shard: 2}},
	}, nil
}

// planID differs once the failover runs, as it does when a confirmed replacement was not needed.
func (n *failoverNode) planID() string {
	if n.phase == carillonv1.Failover_PHASE_PLANNED {
		return "planned"
	}
	return "running"
}

func (n *failoverNode) serve(t *testing.T) string {
	handler, err := rpc.NewFailoverHandler(rpc.Options{Failover: n}, http.NotFoundHandler())
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func TestFailoverShowsTheLossAndNeedsConfirmation(t *testing.T) {
	const planned, rebuilding, done = carillonv1.Failover_PHASE_PLANNED, carillonv1.Failover_PHASE_REBUILDING, carillonv1.Failover_PHASE_DONE
	const plan = "n1, n2|control records  2027-01-10T09:00:00Z|writes after 2027-01-10T09:00:00Z|everything: it has no copy|accepts writes and runs jobs"
	for name, c := range map[string]struct {
		args, typed   string
		before, after carillonv1.Failover_Phase
		code          int
		texts         string
	}{
		"dry run":       {"--to us --dry-run", "", planned, planned, exit.OK, plan},
		"no terminal":   {"--to us", "", planned, planned, exit.Usage, plan + "|confirm with --yes"},
		"wrong name":    {"--to us", "yes\n", planned, planned, exit.Failed, "nothing was changed"},
		"right name":    {"--to us", "us\n", planned, done, exit.OK, plan + "|new home (us): |fencing|promoting|backup release"},
		"script":        {"--to us --yes -o json", "", planned, done, exit.OK, plan},
		"resumed":       {"--to us", "", rebuilding, done, exit.OK, "The home is now us|recreated empty  shards 2 (all|for the other shards"},
		"no node in it": {"--to ap --yes", "", planned, planned, exit.Precondition, "this node is in eu|this node is in us"},
	} {
		t.Run(name, func(t *testing.T) {
			standby, stdin := &failoverNode{region: "us", phase: c.before}, io.Reader(strings.NewReader("us\n"))
			if c.typed != "" {
				device, person := terminal(t)
				if _, err := person.WriteString(c.typed); err != nil {
					t.Fatal(err)
				}
				stdin = device
			}
			addresses := (&failoverNode{region: "eu"}).serve(t) + "," + standby.serve(t)
			var out, errs strings.Builder
			code := Run(t.Context(), words("carillon region failover --old-home-stopped --addr "+addresses+" "+c.args), stdin, &out, &errs)
			standby.mu.Lock()
			defer standby.mu.Unlock()
			if code != c.code || standby.phase != c.after {
				t.Fatalf("exit %d in %v, want %d in %v:\n%s%s", code, standby.phase, c.code, c.after, &out, &errs)
			}
			for text := range strings.SplitSeq(c.texts, "|") {
				if !strings.Contains(out.String()+errs.String(), text) {
					t.Errorf("the output lacks %q:\n%s%s", text, &out, &errs)
				}
			}
			if strings.Contains(c.args, "json") && !json.Valid([]byte(out.String())) {
				t.Errorf("standard output is not one JSON document:\n%s", &out)
			}
		})
	}
}
