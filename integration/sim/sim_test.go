package sim

import (
	"errors"
	"flag"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/route"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

var (
	oneSeed = flag.Uint64("seed", 0, "the only seed TestSim plays; 0: fresh ones for as long as SIM_FOR says")
	from    = flag.Uint64("from", 0, "the first of the seeds that TestSim plays; 0: by the clock if SIM_FOR is set, else 1")
	steps   = flag.Int("steps", 10_000, "how many steps of trouble a seed has")
	verbose = flag.Bool("log", false, "print what happens in the one seed")
)

// leastSeeds is how many seeds are played at least: every kind of thing is to happen in so many.
const leastSeeds = 150

// standstillsEach says which seeds are played a second time, with standstills.
// As many others are played a second time with rolled-back disks.
const standstillsEach = 5

// TestSim plays fresh seeds for SIM_FOR, or one. Without SIM_FOR it plays the same ones each time, however fast the machine
// is: whoever changes something else is not to be stopped by a seed that nobody has seen.
func TestSim(t *testing.T) {
	began := time.Now()
	length, first := time.Duration(0), uint64(1)
	if s := os.Getenv("SIM_FOR"); s != "" {
		first = uint64(began.UnixNano()) % 1_000_000_000 * 1000
		var err error
		if length, err = time.ParseDuration(s); err != nil {
			t.Fatalf("SIM_FOR: %v", err)
		}
	}
	if *from != 0 {
		first = *from
	}
	if *oneSeed != 0 {
		first = *oneSeed
	}
	var total Report
	run := func(cfg Config) {
		r, err := Run(cfg)
		if err != nil {
			t.Fatalf("seed %d, standstills %t, rollbacks %t: %v\nagain: go test ./integration/sim -run TestSim -seed %d -steps %d",
				cfg.Seed, cfg.Standstills, cfg.Rollbacks, err, cfg.Seed, *steps)
		}
		total.add(r)
	}
	seeds := uint64(0)
	for ; seeds == 0 || *oneSeed == 0 && (seeds < leastSeeds || time.Since(began) < length); seeds++ {
		cfg := Config{Seed: first + seeds, Steps: *steps}
		if *verbose {
			cfg.Log = os.Stdout
		}
		run(cfg)
		cfg.Standstills, cfg.Rollbacks = cfg.Seed%standstillsEach == 0, cfg.Seed%standstillsEach == 2
		if cfg.Standstills || cfg.Rollbacks {
			run(cfg)
		}
	}
	took := time.Since(began).Seconds()
	t.Logf("%d seeds from %d, %d steps, %d s of virtual time: %.1f seeds and %.0f steps a second", seeds, first, total.Steps,
		total.VirtualMS/1000, float64(seeds)/took, float64(total.Steps)/took)
	t.Logf("slowest: every shard served after %d ms, everything at its end after %d ms", total.LedMS, total.EndedMS)
	for k := range allKinds {
		n := total.Count(k)
		t.Logf("%s: %d", k, n)
		if n == 0 && seeds >= leastSeeds && *steps >= 5000 {
			t.Errorf("%s: never: the simulation shows less than it says", k)
		}
	}
}

// add sums up.
func (r *Report) add(other Report) {
	r.Steps += other.Steps
	r.VirtualMS += other.VirtualMS
	r.LedMS, r.EndedMS = max(r.LedMS, other.LedMS), max(r.EndedMS, other.EndedMS)
	for k := range allKinds {
		*r.counter(k) += other.Count(k)
	}
}

// Without trouble everything works at once.
func TestQuiet(t *testing.T) {
	r, err := Run(Config{Seed: 1, Steps: 8000, Quiet: true})
	if err != nil {
		t.Fatal(err)
	}
	if r.Counts[Created] < 10 || r.Counts[Completed] < 10 || r.Counts[LeaseLost] > 0 {
		t.Errorf("%+v", r)
	}
}

// The same seed plays the same run.
func TestRepeatable(t *testing.T) {
	for seed := range uint64(4) {
		a, errA := Run(Config{Seed: 100 + seed, Steps: 4000})
		b, errB := Run(Config{Seed: 100 + seed, Steps: 4000})
		if a != b || (errA == nil) != (errB == nil) {
			t.Fatalf("seed %d: %+v %v\nand then %+v %v", 100+seed, a, errA, b, errB)
		}
	}
}

// caught plays seeds until one notices a planted fault: it must be noticed the same way again, and not without the fault.
func caught(t *testing.T, faults Faults) {
	t.Helper()
	caughtBy(t, faults, "")
}

// caughtBy is caught by a check whose complaint contains complaint.
func caughtBy(t *testing.T, faults Faults, complaint string) {
	t.Helper()
	const seeds = 200 // and not a time: a busy machine plays the same ones
	began := time.Now()
	for seed := uint64(1); seed <= seeds; seed++ {
		cfg := Config{Seed: seed, Steps: 10_000, Faults: faults, Rollbacks: faults.RollbackUnchecked}
		first, err := Run(cfg)
		if err == nil {
			continue
		}
		var p *panicked
		if errors.As(err, &p) && p.ours() {
			t.Fatalf("seed %d: the test itself broke: %v", seed, err)
		}
		if !strings.Contains(err.Error(), complaint) {
			t.Fatalf("seed %d: another check complained: %v", seed, err)
		}
		again, repeated := Run(cfg)
		if repeated == nil || first != again {
			t.Fatalf("seed %d failed by %v; played again it gave %v", seed, err, repeated)
		}
		if _, err := Run(Config{Seed: seed, Steps: cfg.Steps, Rollbacks: cfg.Rollbacks}); err != nil {
			t.Fatalf("seed %d fails without the fault too: %v", seed, err)
		}
		t.Logf("seed %d, step %d, after %s: %.300s", seed, first.Steps, time.Since(began).Round(time.Millisecond), err)
		return
	}
	t.Fatalf("%d seeds were played without a complaint", seeds)
}

func TestPlantedFaultNoFencingIsCaught(t *testing.T) {
	caught(t, Faults{Replica: replica.Faults{NoFencing: true}})
}

func TestPlantedFaultReplyBeforeSyncIsCaught(t *testing.T) {
	caught(t, Faults{Replica: replica.Faults{ReplyBeforeSync: true}})
}

func TestPlantedFaultAppliedIndexApartIsCaught(t *testing.T) {
	caught(t, Faults{Replica: replica.Faults{AppliedIndexApart: true}})
}

func TestPlantedFaultTruncateByIndexAloneIsCaught(t *testing.T) {
	caught(t, Faults{Replica: replica.Faults{TruncateByIndexAlone: true}})
}

func TestPlantedFaultReusedReplicaIDIsCaught(t *testing.T) {
	caught(t, Faults{Replica: replica.Faults{ReusedReplicaID: true}})
}

func TestPlantedFaultAmnesiacVoterIsCaught(t *testing.T) {
	caught(t, Faults{Replica: replica.Faults{AmnesiacVoter: true}})
}

func TestPlantedFaultRollbackUncheckedIsCaught(t *testing.T) {
	caught(t, Faults{RollbackUnchecked: true})
}

func TestPlantedFaultStaleTokenAcceptedIsCaught(t *testing.T) {
	caught(t, Faults{StaleTokenAccepted: true})
}

// A script, as random runs catch this one only by luck: any later timer of the shard fires what was lost with it.
func TestPlantedFaultDueTimersLostIsCaught(t *testing.T) {
	for _, planted := range []bool{false, true} {
		play(t, 3, func(s *script) {
			s.cfg.Faults.Dispatch.DueTimersLost = planted
			s.create("j", &storagev1.Schedule{AtMs: s.trueMS() + 5000}, longLease)
			s.outage(20 * second)
			leased := false
			s.worker("a", func([]*storagev1.Execution) { leased = true })
			if s.pass(10 * second); leased == planted {
				s.t.Errorf("what fell due in an outage is leased: %t; the fault is planted: %t", leased, planted)
			}
		})
	}
}

func TestPlantedFaultReadyKeysLostIsCaught(t *testing.T) {
	caughtBy(t, Faults{Dispatch: dispatch.Faults{ReadyKeysLost: true}}, "L1: not at its end")
}

// The bug of ADR 0027: a claim with an ambiguous outcome is answered before every shard has reported its leases.
func TestPlantedFaultClaimsSkipShardsIsCaught(t *testing.T) {
	caughtBy(t, Faults{Route: route.Faults{ClaimsSkipShards: true}}, "C1: ")
}

func TestPlantedFaultLowWaterAheadIsCaught(t *testing.T) {
	caught(t, Faults{LowWaterAhead: true})
}

func TestPlantedFaultLeasesExpireInOutageIsCaught(t *testing.T) {
	caught(t, Faults{LeasesExpireInOutage: true})
}

func TestPlantedFaultFollowerReadsUnaskedIsCaught(t *testing.T) {
	caughtBy(t, Faults{FollowerReadsUnasked: true}, "read of shard")
}

func TestPlantedFaultInstantLostIsCaught(t *testing.T) {
	caughtBy(t, Faults{InstantLost: true}, "S4: ")
}

func TestPlantedFaultPermitsOutliveLimitsIsCaught(t *testing.T) {
	caughtBy(t, Faults{PermitsOutliveLimits: true}, "S7: ")
}

func TestPlantedFaultRowLostIsCaught(t *testing.T) {
	caughtBy(t, Faults{RowLost: true}, "verify: ")
}
