package integration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Any node tells whose work waits and whose started lately, over all leaders; each tells its own part in its metrics.
func TestHotTenantsAndKeysAreShown(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "4")
	f.nodes[0].createMany(100, func(i int) *carillonv1.JobSpec {
		spec := &carillonv1.JobSpec{Id: fmt.Sprint("job-", i), Tenant: "acme", Queue: "mail", FairnessKey: "cust-42", Schedule: in(0)}
		spec.Lease = durationpb.New(time.Hour)
		switch {
		case i < 10:
			spec.Tenant, spec.FairnessKey = "other", ""
		case i < 30:
			spec.FairnessKey = "cust-7"
		}
		return spec
	})
	told := func(s *server, want string) {
		t.Helper()
		got := ""
		defer func() {
			if t.Failed() {
				t.Logf("the last answer was %s", got)
			}
		}()
		// Leaderships may move between nodes right after the start, and are loaded then.
		await(t, want, func() bool {
			got = hotText(call(t, s.cluster().GetCluster, &carillonv1.GetClusterRequest{TopHot: 10}).GetHot())
			return got == want
		})
	}
	for _, s := range f.nodes {
		told(s, "acme 0+90, other 0+10, acme mail cust-42 0+70, acme mail cust-7 0+20 of 0")
	}
	for i, left := 0, 100; left > 0; i++ {
		claim := &carillonv1.ClaimRequest{Worker: "w", ClaimId: fmt.Sprint("c", i), Queues: []string{"mail"}, MaxExecutions: 100, Wait: in(time.Second).GetDelay()}
		left -= len(call(t, f.nodes[i%3].workers().Claim, claim).GetLeases())
		if i > 100 {
			t.Fatalf("%d are not to be had", left)
		}
	}
	for _, s := range f.nodes {
		told(s, "acme 90+0, other 10+0, acme mail cust-42 70+0, acme mail cust-7 20+0 of 100")
	}
	if s := f.nodes[0].status(); s.GetHot() != nil {
		t.Errorf("without having been asked for: %v", s.GetHot())
	}
	const hottest = `"hot":{"tenants":[{"tenant":"acme","started":"90"}],"fairnessKeys":[{"tenant":"acme","queue":"mail","fairnessKey":"cust-42","started":"70"}],"started":"100"}`
	if code, body := f.nodes[1].get("/v1/cluster?top_hot=1"); code != 200 || !strings.Contains(body, hottest) {
		t.Errorf("over REST: %d %s", code, body)
	}
	out := f.nodes[2].cli("cluster", "status", "--hot")
	for _, want := range []string{
		"; tenant acme had 90 % of the last minute's starts; fairness key cust-42 of acme had 70 %\n",
		"HOT TENANT  STARTED  SHARE  READY\nacme        90       90 %   0\nother       10       10 %   0\n",
		"HOT KEY  TENANT  QUEUE  STARTED  SHARE  READY\ncust-42  acme    mail   70       70 %   0\n",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("the status lacks %q:\n%s", want, out)
		}
	}
	started, shared := 0, false
	for _, s := range f.nodes {
		_, metrics := s.get("/metrics")
		for line := range strings.Lines(metrics) {
			n := 0
			if _, err := fmt.Sscanf(line, `carillon_hot_key_started{fairness_key="cust-42",queue="mail",tenant="acme"} %d`, &n); err == nil {
				started += n
			}
		}
		// It is 0 at a node that has led nothing yet.
		shared = shared || strings.Contains(metrics, "\ncarillon_hottest_key_share 0.")
		if !strings.Contains(metrics, "\ncarillon_hottest_key_share ") {
			t.Error("the metrics lack the hottest key's share")
		}
	}
	if !shared {
		t.Error("no node tells a share of the hottest key")
	}
	if started != 70 {
		t.Errorf("in the metrics of all nodes the hottest key had %d of 70 starts", started)
	}
}

func hotText(hot *carillonv1.HotSpots) string {
	var list []string
	for _, h := range append(hot.GetTenants(), hot.GetFairnessKeys()...) {
		name := strings.Join(strings.Fields(h.GetTenant()+" "+h.GetQueue()+" "+h.GetFairnessKey()), " ")
		list = append(list, fmt.Sprintf("%s %d+%d", name, h.GetStarted(), h.GetReady()))
	}
	return fmt.Sprintf("%s of %d", strings.Join(list, ", "), hot.GetStarted())
}
