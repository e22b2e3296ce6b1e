package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// launchInZones starts each node of the fleet in the zone named by the letter at its position.
func (f *fleet) launchInZones(zones string) {
	f.t.Helper()
	for i, s := range f.nodes {
		s.args = append(s.args, "--locality", "region=test,zone="+zones[i:i+1])
		s.launch()
	}
	f.awaitAll(f.nodes)
}

// awaitAll waits until the given nodes are ready.
func (f *fleet) awaitAll(nodes []*server) {
	f.t.Helper()
	for _, s := range nodes {
		if err := s.waitReady(); err != nil {
			f.t.Fatalf("%s is not ready: %v\n%s", f.name(s), err, s.seen())
		}
	}
}

// joinInZone adds a node in the given zone.
func (f *fleet) joinInZone(zone string) *server {
	f.t.Helper()
	s := &server{t: f.t, dir: f.t.TempDir(), addr: freeAddr(f.t), http: newHTTPClient()}
	f.nodes = append(f.nodes, s)
	s.args = []string{"--name", f.name(s), "--join", f.nodes[0].addr, "--cluster-secret-file", f.secret, "--locality", "region=test,zone=" + zone}
	f.t.Cleanup(s.kill)
	s.launch()
	f.awaitAll([]*server{s})
	return s
}

// inThreeZones reports whether the control plane and every shard have one voter in each of three zones, and no alarm says otherwise.
func inThreeZones(c *carillonv1.GetClusterResponse) bool {
	zoneOf := map[string]string{}
	var voters []string
	for _, n := range c.GetNodes() {
		zoneOf[n.GetName()] = n.GetLocality().GetZone()
		if n.GetControlRole() == carillonv1.ControlRole_CONTROL_ROLE_VOTER {
			voters = append(voters, n.GetName())
		}
	}
	apart := func(nodes []string) bool {
		zones := map[string]bool{}
		for _, name := range nodes {
			zones[zoneOf[name]] = true
		}
		return len(nodes) == 3 && len(zones) == 3
	}
	return whole(c) && apart(voters) && zoneAlarms(c) == "" &&
		!slices.ContainsFunc(c.GetShards(), func(s *carillonv1.Shard) bool { return !apart(s.GetReplicas()) })
}

// zoneAlarms returns the messages of all zone-majority alarms.
func zoneAlarms(c *carillonv1.GetClusterResponse) (messages string) {
	for _, a := range c.GetAlarms() {
		if a.GetName() == "zone-majority" {
			messages += a.GetMessage() + "\n"
		}
	}
	return messages
}

// Six nodes in three zones lose both nodes of one zone while jobs fall due and new ones are submitted. The other zones keep firing,
// accepting jobs and changing settings, and every accepted job runs once.
func TestDrillAZoneIsLost(t *testing.T) {
	parallel(t)
	f := newFleet(t, 6, "--shards", "4")
	f.launchInZones("aabbcc")
	witness := f.nodes[0]
	witness.awaitStatus("replicas and voters are spread over the zones", func(c *carillonv1.GetClusterResponse) bool {
		return len(c.GetNodes()) == 6 && inThreeZones(c) && spread(c)
	})
	d := f.drill(4)
	var accepted []string
	submit := func(jobs int) {
		for range jobs {
			job := &carillonv1.JobSpec{Id: fmt.Sprint("once-", len(accepted)), Queue: "tick", Schedule: at(soon(time.Second))}
			mustInsist(t, unaryOf(witness.jobs().CreateJob, &carillonv1.CreateJobRequest{Job: job}))
			accepted = append(accepted, job.GetId())
		}
	}

	// The witness must survive, so the lost zone is whichever of the other two leads more shards.
	nodes, lost := witness.status().GetNodes(), f.nodes[2:4]
	if nodes[4].GetShardsLed()+nodes[5].GetShardsLed() > nodes[2].GetShardsLed()+nodes[3].GetShardsLed() {
		lost = f.nodes[4:6]
	}
	submit(12)
	for _, s := range lost {
		s.kill()
	}
	submit(12)
	// Creating a queue needs a majority of the control plane.
	mustInsist(t, unaryOf(witness.queues().CreateQueue, &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "another"}}))
	for _, id := range accepted {
		await(t, id+" runs while the zone is down", func() bool {
			res := mustInsist(t, unaryOf(witness.executions().ListExecutions, &carillonv1.ListExecutionsRequest{JobId: id}))
			return len(res.GetExecutions()) > 0 && res.GetExecutions()[0].GetState() == succeededState
		})
	}
	d.awaitFiring("a zone is lost")
	for _, n := range witness.status().GetNodes() {
		if l := n.GetLocality(); l.GetRegion() != "test" || l.GetZone() == "" {
			t.Errorf("the status gives %s (unreachable: %v) the locality %v", n.GetName(), n.GetUnreachable(), l)
		}
	}

	for _, s := range lost {
		s.launch()
	}
	f.awaitAll(lost)
	witness.awaitStatus("the zone is back", inThreeZones)
	d.end()
	for _, id := range accepted {
		witness.onlyExecution(id)
		f.once(id)
	}
}

// mustInsist repeats a call until it succeeds, and fails the test if it does not.
func mustInsist[Res any](t *testing.T, call func(context.Context) (*Res, error)) *Res {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	res, err := insist(ctx, call)
	if err != nil {
		t.Fatal(err)
	}
	return res
}

// A cluster in two zones raises an alarm. A node in a third zone then takes over replicas and a vote in the control plane. The node
// that gave up its vote keeps running, and can be restarted.
func TestAThirdZoneEndsTheZoneAlarm(t *testing.T) {
	parallel(t)
	f := newFleet(t, 3, "--shards", "2")
	t.Cleanup(func() {
		for _, s := range f.nodes {
			if t.Failed() && s.log != nil {
				t.Logf("the log of %s ends with:\n%s", f.name(s), s.seen())
			}
		}
	})
	f.launchInZones("aab")
	f.nodes[0].awaitStatus("the alarm names the zone", func(c *carillonv1.GetClusterResponse) bool {
		return strings.Contains(zoneAlarms(c), "losing region=test,zone=a would stop the control plane") &&
			strings.Contains(zoneAlarms(c), "losing region=test,zone=a would stop shard")
	})
	if _, metrics := f.nodes[0].get("/metrics"); !strings.Contains(metrics, `carillon_alarm_raised{alarm="zone-majority"}`) {
		t.Error("the alarm has no metric")
	}
	f.nodes[0].create(&carillonv1.JobSpec{Id: "kept", Schedule: at(soon(time.Hour))})

	added := f.joinInZone("c")
	added.awaitStatus("replicas and voters are spread over the zones", inThreeZones)
	former := f.nodes[slices.IndexFunc(f.nodes, func(s *server) bool { return !s.votes() })]
	mustInsist(t, unaryOf(former.queues().CreateQueue, &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "another"}}))

	former.kill()
	former.launch()
	f.awaitAll([]*server{former})
	former.awaitStatus("the former voter is back", inThreeZones)
	former.awaitJob("kept")
}
