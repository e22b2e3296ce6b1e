package sim

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	// Each partition is held for several lease durations, and every connected node must serve after recoverWithin.
	partitionLength  = 20 * second
	partitionLeaseMS = 9000
	recoverWithin    = 5 * second
)

// TestPartialPartitions holds random partitions in place, one after another without healing. Seeds are selected as for TestSim.
func TestPartialPartitions(t *testing.T) {
	run := func(seed uint64) {
		for _, problem := range holdPartitions(t, Config{Seed: seed, Quiet: true, Log: configOf(seed).Log}) {
			t.Errorf("seed %d: %s", seed, problem)
		}
	}
	switch {
	case *oneSeed != 0:
		run(*oneSeed)
	case os.Getenv("SIM_FOR") != "":
		explore(t, run)
	default:
		testtier.Slow(t)
		for seed := range uint64(30) {
			run(seed + 1)
		}
		run(602001536216) // two of five nodes are cut off, and their workers must move
		run(778023591347) // a path changes while the response to a completion is on its way
		run(806585291213) // two followers split the vote
	}
}

func TestPartialPartitionsStopWorkWithoutRelays(t *testing.T) {
	for seed := range uint64(10) {
		if problems := holdPartitions(t, Config{Seed: seed, Quiet: true, NoRelays: true}); len(problems) > 0 {
			t.Logf("seed %d: %s", seed, problems[0])
			return
		}
	}
	t.Error("no check failed")
}

// partitionRun is a script that collects violations of liveness.
type partitionRun struct {
	*script
	// connected lists the nodes that have a path to the majority.
	connected []*node
	problems  []string
}

func holdPartitions(t *testing.T, cfg Config) []string {
	var r partitionRun
	playOn(t, 3+int(cfg.Seed%3), cfg, func(s *script) {
		r.script, r.connected = s, s.nodes
		for _, n := range s.nodes {
			s.create("long-"+n.name, s.due(), func(job *storagev1.CreateJob) { job.Template.LeaseMs = partitionLeaseMS })
			r.keepLease(s.lease("busy-"+n.name), n)
		}
		for i := 0; i < 3 && len(r.problems) == 0; i++ {
			r.partition()
			end := s.now + partitionLength
			for s.pass(recoverWithin); s.now < end && len(r.problems) == 0; s.pass(3 * second) {
				for _, n := range r.connected {
					r.runJobThrough(n)
				}
			}
		}
	})
	return r.problems
}

func (r *partitionRun) report(format string, args ...any) {
	r.problems = append(r.problems, fmt.Sprintf("at %d ms with the cuts %v: ", r.now/millisecond, r.net.cut)+fmt.Sprintf(format, args...))
}

// partition cuts random directions of random links. It leaves a connected majority that has a quorum of every shard.
func (r *partitionRun) partition() {
	for {
		clear(r.net.cut)
		for _, a := range r.nodes {
			for _, b := range r.nodes {
				if a != b && r.rng.IntN(3) == 0 {
					r.net.cut[[2]string{a.name, b.name}] = true
				}
			}
		}
		r.connected = []*node{r.nodes[r.rng.IntN(len(r.nodes))]}
		for i := 0; i < len(r.connected); i++ {
			for _, n := range r.nodes {
				if r.net.linked(r.connected[i].name, n.name) && !slices.Contains(r.connected, n) {
					r.connected = append(r.connected, n)
				}
			}
		}
		if len(r.net.cut) > 0 && 2*len(r.connected) > len(r.nodes) && !slices.ContainsFunc(r.plane.view.Wanted, r.lacksQuorum) {
			break
		}
	}
	r.logf("the cuts are now %v", r.net.cut)
	for _, n := range r.nodes {
		r.plane.cut[n.name] = !slices.Contains(r.connected, n)
	}
}

func (r *partitionRun) lacksQuorum(shard control.Shard) bool {
	return slices.ContainsFunc([][]control.Replica{shard.Replicas, shard.Dropped, r.plane.view.Actual[shard.ID].Voters}, func(group []control.Replica) bool {
		lost := slices.DeleteFunc(slices.Clone(group), func(one control.Replica) bool { return slices.Contains(r.connected, r.byStore(one.Store)) })
		return len(lost) > 0 && 2*len(lost) >= len(group)
	})
}

// keepLease is a busy worker. It leaves its node only if a heartbeat fails and the node has no path to the majority. Like the SDKs, it
// then takes the next address.
func (r *partitionRun) keepLease(e *storagev1.Execution, n *node) {
	n.spawn(func() {
		ctx, cancel := env{n}.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		beats := &storagev1.Heartbeats{Items: []*storagev1.Heartbeat{{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing}}}
		res, err := n.routing.do(ctx, r.shardOf(e.Tenant, e.JobId), &storagev1.Command{Heartbeats: beats})
		next, pause := n, 100*millisecond
		switch {
		case err == nil && res.Items[0].Refusal != nil:
			r.report("the worker at %s has lost its lease: %s", n.name, res.Items[0].Refusal.Message)
			return
		case err == nil:
			pause = partitionLeaseMS / 3 * millisecond
		case !slices.Contains(r.connected, n):
			next = r.nodes[(slices.Index(r.nodes, n)+1)%len(r.nodes)]
		}
		r.after(pause, func() { r.keepLease(e, next) })
	})
}

// runJobThrough creates, reads, claims and completes a job, using only one node.
func (r *partitionRun) runJobThrough(n *node) {
	job := r.definition(fmt.Sprint("job-", r.asks), r.due())
	longLease(job)
	shard := r.shardOf(job.Tenant, job.JobId)
	do := func(ctx context.Context, cmd *storagev1.Command) bool {
		res, err := n.routing.do(ctx, shard, cmd.CloneVT())
		return err == nil && res.Items[0].Refusal == nil
	}
	r.require(n, "create", func(ctx context.Context) bool {
		return do(ctx, &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{job}}})
	})
	r.require(n, "read", func(ctx context.Context) bool {
		if at, ok := n.core.Inspect(shard); !ok || !slices.Contains(at.Conf.Voters, at.ReplicaID) {
			return true // Reads at other nodes are not simulated.
		}
		var results []error
		n.core.ReadIndex(shard, func(err error) { results = append(results, err) })
		n.poke()
		n.await(func() bool { return len(results) > 0 || ctx.Err() != nil })
		return len(results) > 0 && results[0] == nil
	})
	var leases []*storagev1.Execution
	r.require(n, "claim", func(ctx context.Context) bool {
		leases, _ = n.routing.poller.Poll(ctx, backend.PollRequest{ClaimID: job.JobId, Worker: "w", Queues: []string{"q0"}, Max: 1, Wait: time.Second})
		return len(leases) == 1
	})
	r.require(n, "complete", func(ctx context.Context) bool {
		done := &storagev1.Completion{
			ExecutionId: keys.ExecutionID(leases[0]), Fencing: leases[0].Fencing, Worker: "w", Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED,
		}
		if leader := r.byStore(n.routing.leader(shard)); leader != nil {
			leader.addHint(shard, done)
		}
		return do(ctx, &storagev1.Command{Completions: &storagev1.Completions{Items: []*storagev1.Completion{done}}})
	})
}

// require repeats a call on a node for up to a second, which allows for a transfer of leadership. It does nothing after a problem.
func (r *partitionRun) require(n *node, what string, call func(context.Context) bool) {
	if len(r.problems) > 0 {
		return
	}
	ended := false
	n.spawn(func() {
		ctx, cancel := env{n}.WithTimeout(context.Background(), time.Second)
		defer cancel()
		for !call(ctx) {
			if (env{n}).Sleep(ctx, 50*time.Millisecond) != nil {
				r.report("%s cannot %s a job", n.name, what)
				break
			}
		}
		ended = true
	})
	r.until("the call has ended", func() bool { return ended })
}
