package replica

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// blockingMachine applies the request "block" only once the channel is closed.
type blockingMachine chan struct{}

func (m blockingMachine) Apply(s rows.State, index uint64, e *storagev1.Entry) ([]result.Result, result.Effects) {
	if e.Commands[0].RequestId == "block" {
		<-m
	}
	return writer{}.Apply(s, index, e)
}

// duringApply calls fn while shard 1 of two is blocked in an Apply, whose command must succeed afterwards.
func duringApply(t *testing.T, fn func(*testing.T, *hostRig)) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	synctest.Test(t, func(t *testing.T) {
		machine, outcome := make(blockingMachine), make(chan error, 1)
		rig := startHost(t, 2, func(cfg *HostConfig) {
			cfg.HandOffWrites, cfg.OpenMachine = 1, func(uint32, rows.Reader) Machine { return machine }
		})
		rig.host.Propose(1, request("block"), func(_ result.Result, err error) { outcome <- err })
		synctest.Wait()
		fn(t, rig)
		synctest.Wait()
		close(machine)
		if err, runErr := <-outcome, rig.stopped(); err != nil || runErr != nil {
			t.Errorf("the command returned %v, and Run %v", err, runErr)
		}
	})
}

func TestShardsApplyInParallel(t *testing.T) {
	duringApply(t, func(t *testing.T, rig *hostRig) {
		if _, err := rig.host.Do(t.Context(), 2, request("other")); err != nil {
			t.Error(err)
		}
	})
}

func TestALeaderDeposedDuringAnApplyReportsItsResults(t *testing.T) {
	duringApply(t, func(_ *testing.T, rig *hostRig) { rig.host.HigherEpoch(1, 100) })
}

func TestAStopWaitsForAnApply(t *testing.T) {
	duringApply(t, func(_ *testing.T, rig *hostRig) { rig.stop() })
}

func TestAStoreWithAnOverdueApplyIsNotAlive(t *testing.T) {
	duringApply(t, func(t *testing.T, rig *hostRig) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		time.Sleep(applyOverdue - 1)
		if err := rig.host.Alive(ctx); err != nil {
			t.Errorf("just before the limit: %v", err)
		}
		time.Sleep(time.Nanosecond)
		if rig.host.Alive(ctx) == nil {
			t.Error("alive at the limit")
		}
	})
}

// runJobs creates, leases and completes a batch of jobs.
func runJobs(t testing.TB, h *Host, shard uint32, batch, jobs int) {
	do := func(cmd *storagev1.Command) result.Result {
		result, err := h.Do(t.Context(), shard, cmd)
		if err != nil || result.Refusal != nil {
			t.Errorf("shard %d: %v, %+v", shard, err, result.Refusal)
		}
		return result
	}
	create, complete := &storagev1.CreateJobs{}, &storagev1.Completions{}
	for i := range jobs {
		job := createDueJob(fmt.Sprintf("%08d-%d", batch, i)).CreateJobs.Items[0]
		job.Schedule.AtMs, job.Template.LeaseMs = h.cfg.Now(), 60_000
		create.Items = append(create.Items, job)
	}
	do(&storagev1.Command{CreateJobs: create})
	demand := []*storagev1.Demand{{ClaimId: fmt.Sprint(batch), Worker: "w", Queues: []string{"q"}, Max: uint32(jobs)}}
	for _, e := range do(&storagev1.Command{Advance: &storagev1.Advance{Limit: bound.MaxBatch, Demand: demand}}).Leases {
		complete.Items = append(complete.Items, &storagev1.Completion{
			ExecutionId: keys.IdentityOf(e).String(), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED, Worker: "w",
		})
	}
	do(&storagev1.Command{Completions: complete})
}

// runBatches runs batches of jobs on all shards at once, and checks that they succeed.
func runBatches(t testing.TB, h *Host, batches, jobs int) {
	var wg sync.WaitGroup
	for _, s := range h.Status() {
		wg.Go(func() {
			if _, err := h.Do(t.Context(), s.Shard, raiseToMaxLevel()); err != nil {
				t.Error(err)
			}
			for batch := range batches {
				runJobs(t, h, s.Shard, batch, jobs)
			}
		})
	}
	wg.Wait()
	if got, want := h.Counters().Events.Succeeded, len(h.Status())*batches*jobs; got != uint64(want) {
		t.Errorf("%d jobs succeeded, want %d", got, want)
	}
}

// The cache is small, so that the shards evict each other's rows.
func TestParallelAppliesEqualAReplayOfTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := startHost(t, 4, func(cfg *HostConfig) {
			cfg.HandOffWrites, cfg.OpenMachine, cfg.Cache = 1, openFSM, store.NewCache(8<<10)
		})
		runBatches(t, rig.host, 5, 20)
		if err := rig.stopped(); err != nil {
			t.Fatal(err)
		}
		states, err := LoadAll(rig.engine)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range states {
			if err := checkReplay(rig.engine, s, openFSM); err != nil {
				t.Error(err)
			}
		}
	})
}
