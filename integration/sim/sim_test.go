package sim

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

var (
	oneSeed = flag.Uint64("seed", 0, "run only this seed")
	from    = flag.Uint64("from", 0, "the first seed to explore with SIM_FOR; 0 picks one at random")
	steps   = flag.Int("steps", 10_000, "the number of steps with faults, which is doubled for a seed with splits")
	verbose = flag.Bool("log", false, "print what happens")
)

// The fixed list is the seeds from 1 to fixedSeeds. Those up to seedsWithoutSplits never split a shard, and most later ones do.
const fixedSeeds, seedsWithoutSplits = 109, 100

// Any change to the product alters what a seed does, so up to spareSeeds more run while a rare event is missing.
const spareSeeds = 30

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // A run allocates much and keeps little.
	m.Run()
}

// configOf derives all options of a run from its seed, so that the seed alone reproduces it.
func configOf(seed uint64) Config {
	rng := rand.New(rand.NewPCG(seed, 1))
	oneIn := func(n int) bool { return rng.IntN(n) == 0 }
	cfg := Config{
		Seed: seed, Steps: *steps, SmallLimits: oneIn(2), Standstills: oneIn(5), Rollbacks: oneIn(5), Restore: oneIn(5), Damage: oneIn(5),
	}
	if oneIn(4) {
		cfg.StartLevel = 1 + rng.Uint32N(bound.MaxLevel-1)
	}
	cfg.NoRelays = oneIn(3)
	if cfg.Splits = seed > seedsWithoutSplits && !oneIn(3); cfg.Splits {
		cfg.Steps *= 2 // time for several splits
	}
	cfg.Archive = seed > fixedSeeds && oneIn(2)                   // archive_test.go has fixed seeds of its own
	if cfg.Regions = seed > fixedSeeds && oneIn(4); cfg.Regions { // so has regions_test.go
		cfg.Steps = regionSteps * *steps
	}
	cfg.Workflows = seed > fixedSeeds && oneIn(2)                                              // and workflows_test.go
	if cfg.isWide = seed > fixedSeeds && !cfg.Splits && !cfg.Regions && oneIn(2); cfg.isWide { // and homes_test.go
		cfg.Steps *= wideSteps
	}
	cfg.isSingle = seed > fixedSeeds+spareSeeds && seed%10 == 7 && !cfg.Regions && !cfg.isWide // and single_test.go
	cfg.journals = seed > fixedSeeds+spareSeeds && seed%3 == 1                                 // and journals_test.go
	cfg.Saturated = seed%7 < 2 || cfg.Splits && seed%2 == 1
	if *verbose {
		cfg.Log = os.Stdout
	}
	return cfg
}

// TestSim runs the fixed list of seeds, fresh seeds for as long as SIM_FOR says, or the one seed given by -seed.
func TestSim(t *testing.T) {
	var total Report
	seeds := 0
	run := func(seed uint64) {
		r, err := Run(configOf(seed))
		if err != nil {
			t.Errorf("seed %d: %v\nreplay it with: go test ./integration/sim -run 'TestSim$' -v -seed %d -steps %d -log", seed, err, seed, *steps)
		}
		total.add(r)
		seeds++
	}
	switch {
	case *oneSeed != 0:
		run(*oneSeed)
	case os.Getenv("SIM_FOR") != "":
		explore(t, run)
	case testing.Short():
		run(1)
	default:
		for seed := range uint64(fixedSeeds) {
			run(seed + 1)
		}
		for seed := uint64(fixedSeeds + 1); seed <= fixedSeeds+spareSeeds && len(uncovered(&total)) > 0; seed++ {
			run(seed)
		}
		for _, problem := range uncovered(&total) {
			t.Error(problem)
		}
	}
	t.Logf("%d seeds, %d steps, %d s of virtual time", seeds, total.Steps, total.VirtualMS/1000)
	t.Logf("slowest recovery: every shard served after %d ms, all work finished after %d ms", total.LedMS, total.EndedMS)
	for k := range allKinds {
		t.Logf("%s: %d", k, total.Count(k))
	}
}

// With this seed, the leader has written the rows of the last entry, but not yet reported that, when no work is left.
func TestARunDoesNotEndDuringAnApply(t *testing.T) {
	if _, err := Run(configOf(513846539205)); err != nil {
		t.Error(err)
	}
}

// With this seed, a restore's overdue jobs become dead letters and are requeued while exactQueue has paused jobs.
func TestARunEndsAfterARestoreWithPausedJobs(t *testing.T) {
	if _, err := Run(configOf(849009586998)); err != nil {
		t.Error(err)
	}
}

// With these seeds, a sealed parent gets a new leader while one of its children has an overdue lease.
func TestASealedParentsLeaderDoesNotPostponeTheLeasesOfItsChildren(t *testing.T) {
	for _, seed := range []uint64{430395096169, 430395096179} {
		if _, err := Run(configOf(seed)); err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
	}
}

// With this seed, a shard is split before the upgrade, and a compensated run later needs a requeue of the newest level.
func TestTheOperatorUsesALevelThatASealedParentNeverReaches(t *testing.T) {
	if _, err := Run(configOf(247677018236)); err != nil {
		t.Error(err)
	}
}

// With this seed, one log entry requeues a failed child and leases its parent.
func TestAParentCanBeLeasedInTheEntryThatRequeuesItsChild(t *testing.T) {
	if _, err := Run(configOf(392257036132)); err != nil {
		t.Error(err)
	}
}

// With this seed, the cluster is restored between the diagnosis of a miscounted shard and its repair.
func TestADiagnosisDoesNotOutliveItsCluster(t *testing.T) {
	if _, err := Run(configOf(625228717803)); err != nil {
		t.Error(err)
	}
}

// With this seed, a dead letter is requeued to a queue to which an update has moved a newer job with the same unique key.
func TestAnUpdatedJobDoesNotHoldItsKeyInItsNewQueue(t *testing.T) {
	if _, err := Run(configOf(515263577202)); err != nil {
		t.Error(err)
	}
}

// explore runs consecutive seeds until SIM_FOR has passed.
func explore(t *testing.T, run func(seed uint64)) {
	length, err := time.ParseDuration(os.Getenv("SIM_FOR"))
	if err != nil || length <= 0 {
		t.Fatalf("SIM_FOR is %q; it must be a positive duration such as 60s", os.Getenv("SIM_FOR"))
	}
	seed := *from
	if seed == 0 {
		seed = 1 + rand.Uint64N(1e12)
	}
	t.Logf("exploring from seed %d", seed)
	for began := time.Now(); time.Since(began) < length; seed++ {
		run(seed)
	}
}

// uncovered describes the types of command that were never accepted, and the kinds of fault and reaction that never occurred.
func uncovered(total *Report) (problems []string) {
	fields := (&storagev1.Command{}).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		// See undelete_test.go, journals_test.go and forget_settings_test.go.
		isScripted := slices.Contains([]string{"undelete_jobs", "journal_writes", "signal", "forget_settings"}, string(field.Name()))
		if field.Message() != nil && !isScripted && total.commands[field.Number()] == 0 {
			problems = append(problems, fmt.Sprintf("no shard accepted the command %s: make a simulated client or leader issue it", field.Name()))
		}
	}
	scripted := []Kind{CopyRejected, ChildrenDerived, SealMissed}                         // too rare for a few seeds; see split_test.go
	scripted = append(scripted, EntryArchived, HoldDropped)                               // see archive_test.go
	scripted = append(scripted, SwitchedOver, SwitchoverReversed, RegionsCut, ParentKept) // see regions_test.go
	scripted = append(scripted, workflowKinds...)                                         // see workflows_test.go
	scripted = append(scripted, journalKinds...)                                          // see journals_test.go
	for k := range allKinds {
		if total.Count(k) == 0 && !slices.Contains(scripted, k) {
			problems = append(problems, fmt.Sprintf("no seed had any %s", k))
		}
	}
	return problems
}

// add sums up.
func (r *Report) add(other Report) {
	r.Steps += other.Steps
	r.VirtualMS += other.VirtualMS
	r.LedMS, r.EndedMS = max(r.LedMS, other.LedMS), max(r.EndedMS, other.EndedMS)
	for k := range allKinds {
		*r.counter(k) += other.Count(k)
	}
	for field, n := range other.commands {
		r.commands[field] += n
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
	for seed := range uint64(5) {
		cfg := Config{Seed: 100 + seed, Steps: 4000, SmallLimits: true, Damage: true, Restore: seed%2 == 0, StartLevel: uint32(seed / 2)}
		if seed == 4 {
			cfg = Config{Seed: 104, Steps: 8000, SmallLimits: true, Splits: true, Workflows: true, journals: true}
		}
		a, errA := Run(cfg)
		b, errB := Run(cfg)
		if a != b || (errA == nil) != (errB == nil) {
			t.Fatalf("seed %d: %+v %v\nand then %+v %v", 100+seed, a, errA, b, errB)
		}
	}
}

// A paced job has a recent timer for an old occurrence, which is not overdue while it waits for a worker.
func TestAPacedCatchUpMayWaitBehindABacklog(t *testing.T) {
	if testing.Short() {
		t.Skip("a long seed")
	}
	if _, err := Run(configOf(2086)); err != nil {
		t.Error(err)
	}
}
