package replica

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// freezingDisk is an engine whose syncs last until thawMS.
type freezingDisk struct {
	store.Engine
	thawMS atomic.Int64
}

func (d *freezingDisk) freeze(length time.Duration) {
	d.thawMS.Store(time.Now().Add(length).UnixMilli())
}

func (d *freezingDisk) Commit(b store.Batch, sync bool) (func() error, error) {
	wait, err := d.Engine.Commit(b, sync)
	if wait == nil || err != nil {
		return wait, err
	}
	return func() error {
		time.Sleep(time.Until(time.UnixMilli(d.thawMS.Load())))
		return wait()
	}, nil
}

// leaseRig runs shard 1 with the real state machine and one due job. It must be used in a synctest bubble.
type leaseRig struct {
	t      *testing.T
	leader *Host
	disks  map[*Host]*freezingDisk
}

func startLeaseRig(t *testing.T, lease time.Duration, voters []uint64) *leaseRig {
	rig := &leaseRig{t: t, disks: map[*Host]*freezingDisk{}}
	stores, hosts := map[uint64]string{1: "a", 2: "b", 3: "c"}, map[string]*Host{}
	for _, id := range voters {
		disk := &freezingDisk{Engine: store.OpenMemory()}
		rig.must(Bootstrap(disk, []Seed{{Shard: 1, ID: id, Voters: voters}}))
		states, err := loadAll(disk, 1)
		rig.must(err)
		states[0].Stores = stores
		cfg := HostConfig{Config: testConfig(stores[id]), Now: func() int64 { return time.Now().UnixMilli() }, Standstills: true}
		cfg.OpenMachine, cfg.Send = openFSM, func(f Frame) { hosts[f.To].Receive(f) }
		host, err := NewHost(cfg, disk, states)
		rig.must(err)
		hosts[stores[id]], rig.disks[host] = host, disk
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, host := range hosts {
		running.Go(func() {
			if err := host.Run(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	time.Sleep(time.Minute)
	status, _ := hosts["a"].StatusOf(1)
	rig.leader = hosts[status.LeaderStore]
	rig.do(raiseToMaxLevel())
	rig.do(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{{
		Tenant: "t", JobId: "job", Hash: make([]byte, 16),
		Schedule: &storagev1.Schedule{AtMs: time.Now().UnixMilli()}, CatchUp: storagev1.CatchUp_CATCH_UP_ALL,
		Template: &storagev1.Template{
			Queue: "q", LeaseMs: lease.Milliseconds(), RetentionMs: 1000,
			Retry: &storagev1.RetryPolicy{MaxAttempts: 5, FirstDelayMs: 1, FactorThousandths: 2000, MaxDelayMs: 10},
		},
	}}}})
	return rig
}

func (rig *leaseRig) must(err error) {
	rig.t.Helper()
	if err != nil {
		rig.t.Fatal(err)
	}
}

func (rig *leaseRig) do(cmd *storagev1.Command) result.Result {
	rig.t.Helper()
	ctx, cancel := context.WithTimeout(rig.t.Context(), time.Minute)
	defer cancel()
	result, err := rig.leader.Do(ctx, 1, cmd)
	rig.must(err)
	return result
}

// expectLeases fires the due timers with a waiting claim.
func (rig *leaseRig) expectLeases(when string, want int) {
	rig.t.Helper()
	demand := &storagev1.Demand{ClaimId: when, Worker: "w", Queues: []string{"q"}, Max: 1}
	got := rig.do(&storagev1.Command{Advance: &storagev1.Advance{Limit: 100, Demand: []*storagev1.Demand{demand}}}).Leases
	if len(got) != want {
		rig.t.Fatalf("%s: %d leases, want %d", when, len(got), want)
	}
}

func TestALeaseThatCommitsDuringADiskStallGetsItsFullDuration(t *testing.T) {
	for name, c := range map[string]struct {
		voters       []uint64
		lease, stall time.Duration
	}{
		"a single node's disk": {[]uint64{1}, 8 * time.Second, 11 * time.Second},
		// A long stall ends the leadership, which also extends leases.
		"both followers' disks": {[]uint64{1, 2, 3}, time.Second, 1100 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rig := startLeaseRig(t, c.lease, c.voters)
				for host, disk := range rig.disks {
					if len(c.voters) == 1 || host != rig.leader {
						disk.freeze(c.stall)
					}
				}
				rig.expectLeases("during the stall", 1)
				rig.expectLeases("right after it", 0)
				const timerGrain = 50 * time.Millisecond // the timer of a lease in its grace period fires no more often
				time.Sleep(c.lease - timerGrain)
				rig.expectLeases("in the lease's last moment", 0)
				time.Sleep(timerGrain)
				rig.expectLeases("after a whole lease without a heartbeat", 1)
			})
		})
	}
}

func TestRepeatedDiskStallsDoNotKeepADeadWorkersLeaseForever(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := startLeaseRig(t, 30*time.Second, []uint64{1})
		rig.expectLeases("before the stalls", 1)
		// Only the second after each stall counts towards the lease's grace period, which begins when the third stall ends.
		for stall := 1; stall <= 32; stall++ {
			rig.disks[rig.leader].freeze(10 * time.Second)
			rig.do(raiseToMaxLevel()) // any synced write
			rig.expectLeases(fmt.Sprint("after stall ", stall), 0)
			time.Sleep(time.Second)
		}
		rig.expectLeases("after a whole lease duration of service", 1)
	})
}

func TestASeriesOfSlowWritesCountsForALimitedTime(t *testing.T) {
	var series slowWrites
	for nowMS := int64(0); nowMS < maxSeriesMS; nowMS += 1000 {
		series.counted(nowMS, 1000)
	}
	for what, c := range map[string]struct{ atMS, waitedMS, want int64 }{
		"its last moment":      {maxSeriesMS - 1, 1000, 1000},
		"its limit":            {maxSeriesMS, 1999, 0},
		"a wait twice as long": {maxSeriesMS, 2000, 2000},
		"too short a gap":      {series.lastMS + seriesGapMS - 1, 1000, 0},
		"a new series":         {series.lastMS + seriesGapMS, 1000, 1000},
	} {
		w := series
		if got := w.counted(c.atMS, c.waitedMS); got != c.want {
			t.Errorf("%s: %d ms count, want %d", what, got, c.want)
		}
	}
}

// A worker sends the heartbeats of all its leases in one call, which may be waiting for another shard.
func TestAPendingSyncExtendsTheLeasesOfEveryShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &freezingDisk{Engine: store.OpenMemory()}
		rig := &hostRig{t: t, host: newHost(t, disk, 2, func(c *HostConfig) {
			c.Now, c.Standstills = func() int64 { return time.Now().UnixMilli() }, true
		})}
		rig.run()
		disk.freeze(11 * time.Second)
		rig.host.Propose(1, request("heartbeat"), func(result.Result, error) {})
		time.Sleep(9 * time.Second)
		rig.host.Propose(2, request("advance"), func(result.Result, error) {})
		synctest.Wait()
		var stampMS, resumedMS int64
		err := rig.host.callAndWait(t.Context(), func(c *Core, done func(error)) {
			entry := c.replicas.byID[2].inflight.entry
			stampMS, resumedMS = entry.StampMs, entry.ResumedMs
			done(nil)
		})
		if err != nil || resumedMS != stampMS {
			t.Errorf("an entry stamped %d extends leases from %d, %v", stampMS, resumedMS, err)
		}
		if err := rig.stopped(); err != nil {
			t.Fatal(err)
		}
	})
}
