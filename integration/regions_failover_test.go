package integration

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/carillon-scheduler/carillon/internal/api/routing"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// failoverSteps are the steps after which a node can be made to stand still, in order.
var failoverSteps = []string{"fenced", "detached", "chosen", "promoted", "rebuilt"}

func (r *twoRegions) haltAfter(step string) {
	for _, s := range r.us {
		s.env = []string{"CARILLON_TEST_FAILOVER_HALT=" + step}
	}
}

// failOverUntil repeats the call at a node until the given number of nodes have reached a step.
func (r *twoRegions) failOverUntil(s *server, step string, nodes int) {
	r.t.Helper()
	var res *carillonv1.FailOverResponse
	var err error
	if !poll(func() bool {
		res, err = try(s.regionService().FailOver, &carillonv1.FailOverRequest{To: "us", OldHomeStopped: true})
		return len(slices.DeleteFunc(slices.Clone(r.us), func(s *server) bool { return !strings.Contains(s.log.String(), "failover: "+step) })) >= nodes
	}) {
		r.t.Fatalf("the failover has not reached the step %q: %v, %v", step, res, err)
	}
}

func failOverArgs(to string, flags ...string) []string {
	return append([]string{"region", "failover", "--to", to, "--old-home-stopped", "--yes", "-o", "json"}, flags...)
}

// failOver runs the command and returns its outcome.
func (c recoveryCLI) failOver(to string, flags ...string) *carillonv1.Failover {
	c.t.Helper()
	res := &carillonv1.FailOverResponse{}
	requireOK(c.t, protojson.Unmarshal([]byte(c.must(failOverArgs(to, flags...)...)), res))
	outcome := res.GetFailover()
	if outcome.GetPhase() != carillonv1.Failover_PHASE_DONE || outcome.GetTo() != to {
		c.t.Fatalf("the command has ended with %v", outcome)
	}
	return outcome
}

func killAll(nodes []*server) {
	for _, s := range nodes {
		_ = s.Cmd.Process.Kill() // it may have ended already
	}
	for _, s := range nodes {
		s.kill()
	}
}

func launchAll(nodes []*server) {
	for _, s := range nodes {
		s.launch()
	}
}

// awaitStored waits until a file of the node's store contains a text.
func (s *server) awaitStored(text string) {
	s.t.Helper()
	await(s.t, "the store has "+text, func() bool {
		files, _ := filepath.Glob(filepath.Join(s.dir, "pebble", "*"))
		return slices.ContainsFunc(files, func(file string) bool {
			content, _ := os.ReadFile(file) // it may have been compacted away
			return strings.Contains(string(content), text)
		})
	})
}

// The cases share a cluster, because six processes are slow to start.
func TestAFailoverOutlivesCrashesAndShutsOutTheOldHome(t *testing.T) {
	testtier.Slow(t)
	r, adminToken := newTwoRegions(t, 3, "--shards", "3", "--admin-token-file", writeKeyFile(t, 1)), strings.Repeat("1", 64)
	for _, s := range r.nodes {
		s.http.Transport = withToken{s.http.Transport, adminToken}
	}
	r.haltAfter(failoverSteps[0])
	r.start()
	home := recoveryCLI{r.eu[0], adminToken}
	home.create(&carillonv1.JobSpec{Id: "running", Queue: "running", Schedule: in(0)})
	held := home.claimForAnHour("w", "running")
	call(t, home.events().CreateEventConsumer, &carillonv1.CreateEventConsumerRequest{Name: "reader"})
	var created struct{ Secret string }
	requireOK(t, json.Unmarshal([]byte(home.must("tokens", "create", "ops", "--role", "admin", "-o", "json")), &created))
	token, acknowledged := created.Secret, time.Now()
	operator := recoveryCLI{r.us[2], token}
	home.createLater("later-", 30)
	operator.awaitStandbys(time.Now())
	for _, s := range r.us {
		s.awaitStored("token/ops") // in its copy of the control plane, together with the earlier consumer
	}

	r.aFailoverIsRefusedWhileTheHomeWorks(operator, home)
	killAll(r.eu)
	r.aFailoverIsRefusedWhileAShardIsMissing(token)
	r.interruptEveryStep()
	operator.token = "not-a-token"
	await(t, "the node refuses an unknown token", func() bool {
		_, stderr, _ := operator.run(failOverArgs("us")...)
		return strings.Contains(stderr, "not valid")
	})
	operator.token = token
	outcome := operator.failOver("us")
	if outcome.Epoch != 2 || outcome.From != "eu" || outcome.RecoveryPoint.AsTime().Before(acknowledged) ||
		!slices.Equal(outcome.AbandonedNodes, []string{"n1", "n2", "n3"}) || len(outcome.Shards) != 3 {
		t.Errorf("the outcome is %v", outcome)
	}
	operator.hasJobs("later-", 30)
	r.awaitHome("us", r.us[0])
	if _, _, header := r.us[0].sendAs(adminToken, "GET /v1/cluster/regions", ""); routing.ReadFailover(header).Number != outcome.Epoch {
		t.Errorf("responses carry the failover %q", header.Get(routing.FailoverHeader))
	}

	killAll(r.us) // their --join names only dead nodes
	launchAll(r.us)
	r.awaitAll(r.us)
	if again := operator.failOver("us"); again.Epoch != outcome.Epoch {
		t.Errorf("repeating the command gives %v", again)
	}
	refused(t, connect.CodeFailedPrecondition, operator.jobs().CreateJob, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Schedule: in(0)}})
	operator.must("backup", "status")
	operator.must("backup", "release", "--as", "run", "--yes")
	consumer := call(t, operator.events().GetEventConsumer, &carillonv1.GetEventConsumerRequest{Name: "reader"}).GetConsumer()
	if events := call(t, operator.events().ReadEvents, &carillonv1.ReadEventsRequest{Cursor: consumer.Cursor}).Events; len(events) < 30 {
		t.Errorf("the consumer continues with %d events", len(events))
	}
	await(t, "the failover is in the audit log", func() bool {
		return strings.Contains(operator.must("audit", "list", "--category", "recovery", "-o", "json"), "abandoned nodes: [n1 n2 n3]")
	})
	r.theOldHomeStopsWhenItIsReconnected(held)
	r.theOldRegionRejoinsAsTheStandby(operator)
}

func (r *twoRegions) wantNoFailover() {
	r.t.Helper()
	for _, s := range r.nodes {
		if files, _ := filepath.Glob(filepath.Join(s.dir, "*[Ff][Aa][Ii][Ll]*")); len(files) > 0 {
			r.t.Fatalf("a refused failover has left %v", files)
		}
	}
}

func (r *twoRegions) aFailoverIsRefusedWhileTheHomeWorks(operator, home recoveryCLI) {
	operator.fails(6, "a working home is reachable", failOverArgs("us")...)
	home.fails(6, "send the command to a node in us", failOverArgs("us")...)
	home.fails(6, "already the home", failOverArgs("eu")...)
	operator.fails(6, "neither the home", failOverArgs("asia")...)
	refused(r.t, connect.CodeFailedPrecondition, operator.regionService().FailOver, &carillonv1.FailOverRequest{To: "us", OldHomeStopped: true})
	r.wantNoFailover()
}

// awaitParticipants returns a node's plan once all three nodes of its region would take part.
func (s *server) awaitParticipants(to string) (plan *carillonv1.Failover) {
	s.t.Helper()
	var err error
	if !poll(func() bool {
		var res *carillonv1.FailOverResponse
		res, err = try(s.regionService().FailOver, &carillonv1.FailOverRequest{To: to, DryRun: true})
		plan = res.GetFailover()
		return len(plan.GetNodes()) == 3
	}) {
		s.t.Fatalf("not all nodes take part: %v, %v", plan, err)
	}
	return plan
}

func (r *twoRegions) aFailoverIsRefusedWhileAShardIsMissing(token string) {
	chosen := map[string]int{}
	for _, s := range r.us[0].awaitParticipants("us").Shards {
		chosen[s.Node]++
	}
	nodes := slices.SortedFunc(slices.Values(r.us), func(a, b *server) int { return chosen[r.name(a)] - chosen[r.name(b)] })
	operator, stopped := recoveryCLI{nodes[0], token}, nodes[1:]
	for _, s := range stopped {
		s.stop()
	}
	operator.fails(6, "--accept-lost-shards", failOverArgs("us")...)
	refused(r.t, connect.CodeFailedPrecondition, operator.regionService().FailOver, &carillonv1.FailOverRequest{To: "us", OldHomeStopped: true})
	plan := call(r.t, operator.regionService().FailOver, &carillonv1.FailOverRequest{To: "us", DryRun: true}).GetFailover()
	if len(plan.AbandonedNodes) != 5 || !slices.ContainsFunc(plan.Shards, func(s *carillonv1.ShardLoss) bool { return s.Node == "" }) {
		r.t.Errorf("the dry run shows %v", plan)
	}
	r.wantNoFailover()
	launchAll(stopped)
	r.us[0].awaitParticipants("us")
}

// interruptEveryStep kills all participants after each step, and sends each repetition to another of them.
func (r *twoRegions) interruptEveryStep() {
	for i, step := range failoverSteps {
		r.failOverUntil(r.us[i%3], step, 1)
		killAll(r.us)
		r.haltAfter(append(failoverSteps[1:], "")[i])
		launchAll(r.us)
	}
}

// theOldHomeStopsWhenItIsReconnected also compares the fencing numbers of the two histories. held is a lease from before the failover.
func (r *twoRegions) theOldHomeStopsWhenItIsReconnected(held *carillonv1.Lease) {
	r.cutLink()
	launchAll(r.eu)
	r.awaitAll(r.eu)
	r.eu[0].create(&carillonv1.JobSpec{Id: "diverged", Queue: "diverged", Schedule: in(0)})
	diverged := r.eu[0].claimOne("w", "diverged")
	r.healLink()
	for _, s := range r.eu {
		s.endsRefused("failed over without this node", "empty directory")
	}
	r.cutLink() // the refusal must not depend on a peer
	before := r.eu[0].dataChecksums()
	r.eu[0].launch()
	r.eu[0].endsRefused("failed over without this node")
	if _, err := os.Stat(filepath.Join(r.eu[0].dir, "pebble")); err != nil || !maps.Equal(before, r.eu[0].dataChecksums()) {
		r.t.Errorf("the refused directory was not preserved: %v", err)
	}
	r.healLink()

	s := r.us[0]
	refused(r.t, connect.CodeNotFound, s.jobs().GetJob, &carillonv1.GetJobRequest{Id: "diverged"})
	again := s.claimOne("w", "running")
	if again.GetFencingNumber() <= max(held.GetFencingNumber(), diverged.GetFencingNumber()) {
		r.t.Errorf("the new lease is %v; the old home issued %v and %v", again, held, diverged)
	}
	for _, old := range []*carillonv1.Lease{held, diverged} {
		if res, err := tryPatiently(r.t, s.workers().CompleteExecution, succeeded(old, "w", "")); err == nil {
			r.t.Errorf("the old home's lease %v was accepted: %v", old, res)
		}
	}
	s.complete(succeeded(again, "w", ""), succeededState)
}

func (r *twoRegions) theOldRegionRejoinsAsTheStandby(operator recoveryCLI) {
	r.destroy(r.eu...)
	for _, s := range r.eu {
		at := slices.Index(s.args, "--peers")
		s.args = slices.Replace(s.args, at, at+2, "--advertise", r.link.addr(s), "--join", r.link.addr(r.us[0]))
	}
	launchAll(r.eu)
	r.awaitAll(r.eu)
	r.eu[0].awaitStandbys(time.Now())
	if regions := r.eu[0].regions(); regions.GetHome() != "us" || regions.GetStandby() != "eu" || regions.GetFailoverEpoch() != 2 {
		r.t.Errorf("the regions are %v", regions)
	}
	if testtier.Size(false, true) {
		operator.must("region", "switchover", "--to", "eu")
		r.awaitHome("eu", r.eu[0])
	}
	r.eu[0].hasJobs("later-", 30)
	operator.must("cluster", "verify")
}

// wantWorking releases a cluster that has failed over, and checks that every shard takes jobs.
func (c recoveryCLI) wantWorking() {
	c.t.Helper()
	c.must("backup", "release", "--yes")
	c.createLater("after-", 60)
	c.hasJobs("after-", 60)
	c.allEvents(nil)
	await(c.t, "the cluster is verified", func() bool { _, _, code := c.run("cluster", "verify"); return code == 0 })
}

func TestAFailoverDuringASplitCanGiveUpALostParticipant(t *testing.T) {
	testtier.Slow(t)
	r := newTwoRegions(t, 3, "--shards", "3")
	r.haltAfter("promoted")
	r.start()
	r.eu[0].createLater("later-", 60)
	r.us[0].awaitStandbys(time.Now())
	r.delayLink(regionRoundTrip)
	r.startSplit(r.only(r.eu).failoverClient(), 1)
	await(t, "the home has sealed the parent", func() bool { return strings.Contains(r.eu[0].log.String(), "the shard map has changed") })
	r.destroy(r.eu...)

	r.us[0].awaitParticipants("us")
	r.failOverUntil(r.us[0], "promoted", 3)
	chosen := call(t, r.us[0].regionService().FailOver, &carillonv1.FailOverRequest{To: "us", DryRun: true}).GetFailover().GetShards()
	lost := r.node(chosen[slices.IndexFunc(chosen, func(s *carillonv1.ShardLoss) bool { return s.Shard == 2 })].Node)
	r.destroy(lost)
	rest := slices.DeleteFunc(slices.Clone(r.us), func(s *server) bool { return s == lost })
	killAll(rest)
	r.haltAfter("")
	launchAll(rest)

	// Polling, even with the flag, must not give up a node that may only be restarting.
	await(t, "the failover waits for the lost node", func() bool {
		res, _ := try(rest[0].regionService().FailOver, &carillonv1.FailOverRequest{To: "us", OldHomeStopped: true, AcceptLostShards: true})
		return res.GetFailover().GetEpoch() == 2 && strings.Contains(res.GetFailover().GetMessage(), "waiting for "+r.name(lost)+";")
	})
	operator := recoveryCLI{server: rest[0]}
	outcome := operator.failOver("us", "--accept-lost-shards")
	if outcome.Epoch != 3 || !slices.Contains(outcome.AbandonedNodes, r.name(lost)) || len(outcome.Shards) < 3 {
		t.Fatalf("the outcome is %v", outcome)
	}
	wantSurvivorsKept(t, chosen, r.name(lost), outcome)
	first, isLost := shard.EvenMap(1, 1, 2, 3), map[uint32]bool{}
	for _, s := range outcome.Shards {
		isLost[s.Shard] = s.Node == ""
	}
	for i := range 60 {
		id := "later-" + strconv.Itoa(i)
		original := first.ShardOf("default", id)
		if original == 1 && isLost[4] != isLost[5] {
			continue // it is in either child
		}
		_, err := tryPatiently(t, operator.jobs().GetJob, &carillonv1.GetJobRequest{Id: id})
		if (err != nil) != (isLost[original] || original == 1 && isLost[4]) {
			t.Errorf("job %s of shard %d: %v; the outcome is %v", id, original, err, outcome)
		}
	}
	operator.wantWorking()
}

// wantSurvivorsKept checks that a replacement has a copy of each shard that the replaced plan had assigned to a node other than lost.
func wantSurvivorsKept(t *testing.T, chosen []*carillonv1.ShardLoss, lost string, outcome *carillonv1.Failover) {
	t.Helper()
	for _, before := range chosen {
		isKept := slices.ContainsFunc(outcome.Shards, func(s *carillonv1.ShardLoss) bool { return s.Shard == before.Shard && s.Node != "" })
		if before.Node != lost && before.Node != "" && !isKept {
			t.Errorf("shard %d was on %s, but the outcome is %v", before.Shard, before.Node, outcome)
		}
	}
}

func TestAFailoverCanGiveUpANodeAfterTheCommit(t *testing.T) {
	if testtier.Size(true, false) {
		t.Skip("runs with CARILLON_CASES=full")
	}
	testtier.Slow(t)
	for _, role := range []string{"builder", "participant"} {
		t.Run(role, func(t *testing.T) {
			r := newTwoRegions(t, 3, "--shards", "3")
			r.haltAfter("rebuilt")
			r.start()
			r.eu[0].createLater("later-", 30)
			r.us[0].awaitStandbys(time.Now())
			r.destroy(r.eu...)
			r.us[0].awaitParticipants("us")
			r.failOverUntil(r.us[0], "rebuilt", 1)
			hasRebuilt := func(s *server) bool { return strings.Contains(s.log.String(), "failover: rebuilt") }
			builder, others := r.us[slices.IndexFunc(r.us, hasRebuilt)], slices.DeleteFunc(slices.Clone(r.us), hasRebuilt)
			builder.kill()
			r.haltAfter("") // the others still halt, after the builder's commit and before their own
			builder.launch()
			var progress *carillonv1.Failover
			await(t, "the builder has committed, and tells the others from lost nodes", func() bool {
				res, _ := try(builder.regionService().FailOver, &carillonv1.FailOverRequest{To: "us", OldHomeStopped: true})
				progress = res.GetFailover()
				return strings.Contains(progress.GetMessage(), "is running but has not finished") && hasRebuilt(others[0]) && hasRebuilt(others[1])
			})
			killAll(others)
			lost, operator := builder, recoveryCLI{server: others[1]}
			if role == "participant" {
				lost, operator, others = others[0], recoveryCLI{server: builder}, others[1:]
			}
			r.destroy(lost)
			launchAll(others)
			await(t, "the failover waits for the lost node", func() bool {
				res, _ := try(operator.regionService().FailOver, &carillonv1.FailOverRequest{To: "us", OldHomeStopped: true})
				return strings.Contains(res.GetFailover().GetMessage(), "waiting for "+r.name(lost)+";")
			})
			outcome := operator.failOver("us", "--accept-lost-shards")
			if outcome.Epoch != 3 || len(outcome.Nodes) != 2 {
				t.Fatalf("the outcome is %v", outcome)
			}
			wantSurvivorsKept(t, progress.Shards, r.name(lost), outcome)
			for i := range 30 {
				id := "later-" + strconv.Itoa(i)
				if progress.Shards[shard.EvenMap(1, 1, 2, 3).ShardOf("default", id)-1].Node != r.name(lost) {
					operator.awaitJob(id)
				}
			}
			operator.wantWorking()
		})
	}
}

func TestAFailoverDuringASwitchoverKeepsEitherRegion(t *testing.T) {
	testtier.Slow(t)
	for _, to := range testtier.Size([]string{"eu"}, []string{"eu", "us"}) {
		t.Run(to, func(t *testing.T) {
			r := startTwoRegions(t, "--shards", "2")
			r.eu[0].createLater("later-", 30)
			r.delayLink(regionRoundTrip)
			call(t, r.eu[0].regionService().SwitchOver, &carillonv1.SwitchOverRequest{To: "us"})
			await(t, "the shards' votes have moved, and the control plane's have not", func() bool {
				return r.eu[0].regions().GetSwitchover().GetPhase() == carillonv1.Switchover_PHASE_MOVING_CONTROL_PLANE
			})
			kept, lost := r.eu, r.us
			if to == "us" {
				kept, lost = lost, kept
			}
			r.destroy(lost...)
			kept[1].kill() // if it has a member of the control plane, it cannot finish its next start
			kept[1].launch()
			operator := recoveryCLI{server: kept[1]}
			operator.awaitParticipants(to)
			if outcome := operator.failOver(to); outcome.Epoch != 3 || outcome.From == to {
				t.Errorf("the outcome is %v", outcome)
			}
			operator.hasJobs("later-", 30)
			operator.wantWorking()
			r.awaitHome(to, kept[0])
		})
	}
}
