package sim

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/route"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// plantedFault is a deliberate bug, and a part of the message of the check that must catch it.
type plantedFault struct {
	name      string
	faults    Faults
	complaint string
	// firstSeed is where the search for a failing seed starts. It only saves time: after a change that alters the runs, set it to
	// the seed that the test logs.
	firstSeed uint64
}

var plantedFaults = []plantedFault{
	{"NoFencing", Faults{Replica: replica.Faults{NoFencing: true}}, "", 277},
	{"ReplyBeforeSync", Faults{Replica: replica.Faults{ReplyBeforeSync: true}}, "", 1},
	{"AppliedIndexApart", Faults{Replica: replica.Faults{AppliedIndexApart: true}}, "", 14},
	{"TruncateByIndexAlone", Faults{Replica: replica.Faults{TruncateByIndexAlone: true}}, "", 8},
	{"ReusedReplicaID", Faults{Replica: replica.Faults{ReusedReplicaID: true}}, "", 2},
	{"AmnesiacVoter", Faults{Replica: replica.Faults{AmnesiacVoter: true}}, "", 24},
	{"ReadyKeysLost", Faults{Dispatch: dispatch.Faults{ReadyKeysLost: true}}, "L1: not at its end", 24},
	{"ClaimsSkipShards", Faults{Route: route.Faults{ClaimsSkipShards: true}}, "C1: ", 8},
	{"RollbackUnchecked", Faults{RollbackUnchecked: true}, "", 2},
	{"StaleTokenAccepted", Faults{StaleTokenAccepted: true}, "", 4},
	{"LowWaterAhead", Faults{LowWaterAhead: true}, "", 1},
	{"LeasesExpireInOutage", Faults{LeasesExpireInOutage: true}, "", 3},
	{"FollowerReadsUnasked", Faults{FollowerReadsUnasked: true}, "read of shard", 1},
	{"InstantLost", Faults{InstantLost: true}, "S4: ", 1},
	{"PermitsOutliveLimits", Faults{PermitsOutliveLimits: true}, "S7: ", 59},
	{"RowLost", Faults{RowLost: true}, "verify: ", 1},
	{"KeyHolderMissed", Faults{KeyHolderMissed: true}, "K1: ", 2},
	{"KeyedReceiptLost", Faults{KeyedReceiptLost: true}, "S6: ", 3},
	{"QueueTimeoutIgnored", Faults{QueueTimeoutIgnored: true}, "T1: ", 3},
	{"TaskSkipsLeases", Faults{TaskSkipsLeases: true}, "B2: ", 14},
	{"ReleaseSkipsReady", Faults{ReleaseSkipsReady: true}, "Q2: ", 10},
	{"BacklogIgnored", Faults{backlogIgnored: true}, "D1: ", 4},
}

// plantedSplitFaults need runs with splits.
var plantedSplitFaults = []plantedFault{
	{"SplitSkipsDeletes", Faults{Replica: replica.Faults{SplitSkipsDeletes: true}}, "M2: ", 1},
	{"SplitKeepsStaleCopy", Faults{Replica: replica.Faults{SplitKeepsStaleCopy: true}}, "M2: ", 40},
	{"SealedParentReads", Faults{Replica: replica.Faults{SealedParentReads: true}}, "read of shard", 18},
}

// plantedWorkflowFaults need runs with sequences and workflows.
var plantedWorkflowFaults = []plantedFault{
	{"SequenceIgnored", Faults{SequenceIgnored: true}, "O1: ", 1},
	{"StepOrderIgnored", Faults{StepOrderIgnored: true}, "F1: ", 1},
	{"ParallelismIgnored", Faults{ParallelismIgnored: true}, "F2: ", 1},
	{"RequeueRepeatsItems", Faults{RequeueRepeatsItems: true}, "F3: ", 4},
	{"LastStepLost", Faults{LastStepLost: true}, "F4: ", 1},
}

// plantedJournalFaults need runs with durable steps.
var plantedJournalFaults = []plantedFault{
	{"StepResultLost", Faults{stepResultLost: true}, "J1: ", 1},
	{"GatherEndsEarly", Faults{gatherEndsEarly: true}, "J2: ", 1},
}

func TestPlantedFaultsAreCaught(t *testing.T) {
	testtier.Slow(t)
	for _, fault := range slices.Concat(plantedFaults, plantedSplitFaults, plantedWorkflowFaults, plantedJournalFaults) {
		t.Run(fault.name, func(t *testing.T) { fault.requireCaught(t, fault.config) })
	}
}

// config returns the configuration of a run in one region that has the features which the fault needs.
func (p plantedFault) config(seed uint64) Config {
	return Config{
		Seed: seed, Steps: 10_000, SmallLimits: true, Rollbacks: p.faults.RollbackUnchecked, Restore: p.faults.ReleaseSkipsReady,
		NoRelays: true, Splits: slices.Contains(plantedSplitFaults, p), Workflows: slices.Contains(plantedWorkflowFaults, p),
		Saturated: p.faults.backlogIgnored, journals: slices.Contains(plantedJournalFaults, p),
	}
}

// requireCaught runs seeds until one fails. That seed must fail in the same way again, and pass without the fault.
func (p plantedFault) requireCaught(t *testing.T, config func(seed uint64) Config) {
	const seeds = 400
	for seed := p.firstSeed; seed < p.firstSeed+seeds; seed++ {
		cfg := config(seed)
		cfg.Faults = p.faults
		first, err := Run(cfg)
		if err == nil {
			continue
		}
		if crash, ok := errors.AsType[*panicked](err); ok && crash.ours() {
			t.Fatalf("seed %d: the simulation itself failed: %v", seed, err)
		}
		if !strings.Contains(err.Error(), p.complaint) {
			t.Fatalf("seed %d: another check failed: %v", seed, err)
		}
		if again, repeated := Run(cfg); repeated == nil || first != again {
			t.Fatalf("seed %d failed with %v, and its replay with %v", seed, err, repeated)
		}
		cfg.Faults = Faults{}
		if _, err := Run(cfg); err != nil {
			t.Fatalf("seed %d fails without the fault too: %v", seed, err)
		}
		t.Logf("caught by seed %d: %.300s", seed, err)
		return
	}
	t.Fatalf("none of %d seeds caught the fault", seeds)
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
