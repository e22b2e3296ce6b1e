package integration

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// fillShares makes a queue whose priority 9 has 3 turns for each other one's, and has each executions wait of the priorities 0 and
// 9 of two tenants, of which the heavy one has 4 turns for each of the other's. Jobs are called p9-QUEUE-I-TENANT.
func (s *server) fillShares(queue string, each int) (heavy string) {
	s.t.Helper()
	heavy = "heavy-" + queue
	s.cli("queues", "create", queue, "--weights", "1,1,1,1,1,1,1,1,1,3")
	s.cli("tenants", "create", heavy, "--weight", "4")
	s.createMany(4*each, func(i int) *carillonv1.JobSpec {
		tenant, priority := []string{heavy, "light"}[i%2], []uint32{0, 9}[i/2%2]
		return &carillonv1.JobSpec{
			Id: fmt.Sprint("p", priority, "-", queue, "-", i, "-", tenant), Tenant: tenant, Queue: queue, Priority: &priority, Schedule: in(0),
		}
	})
	await(s.t, "all of it is ready", func() bool { return int(s.queue(queue).GetBacklog().GetReady()) == 4*each })
	return heavy
}

// wantShare says whether somebody had so many turns, give or take a tenth.
func wantShare(t *testing.T, what string, got, want int) {
	t.Helper()
	if got < want*9/10 || got > want*11/10 {
		t.Errorf("%s had %d turns; its share is %d", what, got, want)
	}
}

// The bench's flooding tenant and nine others, in all priorities: each has its share within a tenth, and nobody waits ten times too long. That
// holds only while the workers are the bottleneck, so it is checked at full size, on an otherwise idle machine. By default the
// benchmark only has to report every figure; TestDrillATenantFloodsTheWorkers and TestW6SharesThroughTheBinary check the shares.
func TestTheFairnessBenchmarkReportsItsShares(t *testing.T) {
	aloneAtFullSize(t)
	bench, log := exec.Command(binary(t), "bench", "fair", "--shards", "16", "--n", testtier.Size("2000", "60000"), "-o", "json"), &launch.Log{}
	bench.Stderr = log
	out, err := bench.Output()
	if err != nil {
		t.Fatalf("%v\n%s", err, log)
	}
	r := struct {
		Shares        []json.RawMessage
		Stretch       float64 `json:"stretch_s"`
		UnfairPercent float64 `json:"unfair_percent"`
		WaitFactor    float64 `json:"wait_factor"`
	}{UnfairPercent: math.Inf(1), WaitFactor: math.Inf(1)} // if they are missing
	if err := json.Unmarshal(out, &r); err != nil {
		t.Fatal(err)
	}
	t.Logf("in %.1f s the worst miss of a share is %.1f %%, the longest wait %.1f times the fair one", r.Stretch, r.UnfairPercent, r.WaitFactor)
	worst := max(r.UnfairPercent, r.WaitFactor)
	if len(r.Shares) != 20 || math.IsInf(worst, 1) {
		t.Errorf("want every figure for ten priorities and ten tenants: %s", out)
	}
	if isFullSize := testtier.Size(false, true); isFullSize && worst > 10 {
		t.Errorf("want shares and waits within 10 %% and ten times: %s", out)
	}
}

// W6 through the binary: while everybody waits, priorities and tenants have the shares that the command line has declared.
func TestW6SharesThroughTheBinary(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "4")
	heavyTenant := s.fillShares("busy", 300)
	urgent, heavy, all := 0, 0, 0
	for all < 300 {
		leases := s.claim("w", "busy", uint32(min(30, 300-all)), longestPoll)
		if len(leases) == 0 {
			t.Fatalf("nothing was leased after the first %d", all)
		}
		for _, lease := range leases {
			all++
			if lease.GetPriority() == 9 {
				urgent++
			}
			if lease.GetTenant() == heavyTenant {
				heavy++
			}
		}
	}
	wantShare(t, "priority 9", urgent, 225)
	wantShare(t, "the heavy tenant", heavy, 240)
}

// A worker has its queues' executions by the weights of its command line while both queues are full.
func TestWorkersQueuesHaveTheirWeights(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "4")
	const each, looked = 200, 160
	s.createMany(2*each, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Queue: []string{"often", "seldom"}[i%2], Schedule: in(0)}
	})
	await(t, "all of it is ready", func() bool { return s.backlog().GetReady() == 2*each })
	ran := filepath.Join(t.TempDir(), "ran")
	w := s.startWorker("work", "--addr", s.addr, "--queue", "often=3", "--queue", "seldom", "--concurrency", "8",
		"--", "sh", "-c", `echo "$CARILLON_QUEUE" >> `+ran)
	var queues []string
	await(t, fmt.Sprint(looked, " have run"), func() bool {
		body, err := os.ReadFile(ran)
		if err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
		queues = strings.Fields(string(body))
		return len(queues) >= looked
	})
	w.signal(syscall.SIGTERM)
	if code := w.ends(); code != 0 {
		t.Errorf("the worker ended with %d", code)
	}
	often := 0
	for _, queue := range queues[:looked] {
		if queue == "often" {
			often++
		}
	}
	if want := looked * 3 / 4; often < want*9/10 || often > want*11/10 {
		t.Errorf("%d of %d are of the queue with weight 3, its share is %d", often, looked, want)
	}
}
