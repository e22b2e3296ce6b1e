package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestAHealthyShardHasAnEmptyDiagnosis(t *testing.T) {
	for seed := range uint64(4) {
		sh := newRepairShard(seed+200, 0)
		for range 30 {
			sh.traffic(10)
			if d := check.Diagnose(sh.s); !proto.Equal(d, &storagev1.Diagnosis{Level: bound.MaxLevel}) {
				t.Fatalf("seed %d, entry %d: %v", seed+200, len(sh.log), d)
			}
		}
	}
}

func TestLostDataIsReportedJobByJobAndLeftUnchanged(t *testing.T) {
	sh := recurringShard(5)
	for _, id := range []string{"once-00001", "once-00003"} {
		sh.s.Delete(keys.JobTimer(sh.now+bound.HourMS, keys.TimerOneShot, "t", id))
	}
	before := sh.s.hash()
	d, commands := sh.repair(t)
	var lost []string
	for _, loss := range d.Losses {
		lost = append(lost, fmt.Sprint(loss.Tenant, "/", loss.JobId, " ", loss.Remedy))
	}
	if want := []string{"t/once-00001 REMEDY_DELETE_JOB", "t/once-00003 REMEDY_DELETE_JOB"}; !slices.Equal(lost, want) {
		t.Errorf("losses %q, want %q", lost, want)
	}
	if len(commands) > 0 || sh.s.hash() != before {
		t.Errorf("the shard was changed by %v", commands)
	}
	if len(d.Withheld) != 1 || d.Withheld[0].Name != "waiting" {
		t.Errorf("the counter that shows the loss is not withheld: %v", d)
	}
}

func TestTheTimerOfALostJobIsSuspendedAndStillNamesTheJob(t *testing.T) {
	sh := recurringShard(3)
	sh.s.Delete(keys.Job("t", "every-00001"))
	sh.repair(t)
	sh.now += 2 * bound.HourMS
	sh.do(&storagev1.Command{Advance: &storagev1.Advance{}}) // would panic at the timer of the lost job
	d, _ := sh.repair(t)
	if len(d.Losses) != 1 || d.Losses[0].JobId != "every-00001" || d.Losses[0].Remedy != storagev1.Remedy_REMEDY_CREATE_JOB {
		t.Errorf("diagnosis: %v", d)
	}
}

func TestADamagedPhaseRowIsDiscardedBeforeItsHead(t *testing.T) {
	sh := damagedShards(t, 1, func(s *memState) bool {
		return firstRow(s, keys.KindPhase, func(key, _ []byte) bool { return added(key, []byte{0xFF})(s) })
	})[0]
	for _, kind := range []byte{keys.KindPhase, keys.KindJob} {
		d, _ := sh.repair(t)
		if len(d.Losses) != 1 || d.Losses[0].Row.Key[0] != kind {
			t.Fatalf("want only the advice to discard a row of kind %c: %v", kind, d.Losses)
		}
		sh.followAdvice(d.Losses[0])
	}
	sh.resolve(t)
}

// followAdvice does what an operator is advised to do about a loss. It returns false if only a backup helps.
func (sh repairShard) followAdvice(loss *storagev1.Loss) bool {
	setState := func(state storagev1.JobState) {
		sh.do(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{Tenant: loss.Tenant, JobId: loss.JobId, Fields: []string{"state"}, State: state}})
	}
	switch loss.Remedy {
	case storagev1.Remedy_REMEDY_DELETE_JOB:
		hints, _ := query.LiveExecutionKeys(sh.s, loss.Tenant, loss.JobId, 100)
		sh.do(&storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: loss.Tenant, JobId: loss.JobId, Hints: hints}})
	case storagev1.Remedy_REMEDY_CREATE_JOB:
		sh.do(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{{
			Tenant: loss.Tenant, JobId: loss.JobId, Hash: []byte{1}, Template: &storagev1.Template{Queue: "q"},
			Schedule: &storagev1.Schedule{DelayMs: bound.HourMS},
		}}}})
	case storagev1.Remedy_REMEDY_PAUSE_AND_RESUME_JOB:
		setState(storagev1.JobState_JOB_STATE_PAUSED)
		setState(storagev1.JobState_JOB_STATE_ACTIVE)
	case storagev1.Remedy_REMEDY_CANCEL_EXECUTION:
		_, hint, _ := query.Find(sh.s, loss.ExecutionId)
		sh.do(&storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: loss.ExecutionId, Hint: hint}})
	case storagev1.Remedy_REMEDY_PURGE_DEAD_LETTER:
		sh.do(&storagev1.Command{PurgeDead: &storagev1.PurgeDead{ExecutionIds: []string{loss.ExecutionId}}})
	case storagev1.Remedy_REMEDY_DISCARD_ROW:
		sh.do(&storagev1.Command{Repair: &storagev1.Repair{Rows: []*storagev1.RepairRow{loss.Row}}})
	default:
		return false
	}
	return true
}

// resolve repairs a shard and follows the advice about its losses, until it is healthy or only a backup helps.
func (sh repairShard) resolve(t *testing.T) {
	t.Helper()
	for round := 0; ; round++ {
		d, _ := sh.repair(t)
		if len(d.Losses) == 0 {
			checkInvariants(t, sh.s)
			return
		}
		if round == 5 {
			t.Fatalf("the advice does not resolve %v", d.Losses)
		}
		for _, loss := range d.Losses {
			if !sh.followAdvice(loss) {
				return
			}
		}
	}
}

func TestEveryViolationIsRepairedOrComesWithAdviceThatResolvesIt(t *testing.T) {
	testtier.Slow(t)
	damages := slices.Clone(plantings)
	for _, kind := range []byte{keys.KindJob, keys.KindBlob, keys.KindReady, keys.KindLeased, keys.KindHeld, keys.KindDead, keys.KindStop, keys.KindRun, keys.KindStep} {
		damages = append(damages, planting{name: fmt.Sprintf("row of kind %c lost", kind), plant: without(kind, anyRow)})
	}
	for _, p := range damages {
		t.Run(p.name, func(t *testing.T) {
			for _, sh := range damagedShards(t, 2, openable(p.plant)) {
				before := rowsWhere(sh.s, isAuthoritative)
				_, commands := sh.repair(t)
				removesDuplicate := slices.ContainsFunc(commands, func(c *storagev1.Command) bool {
					return len(c.Repair.Rows) > 0 && c.Repair.Rows[0].Action == storagev1.RowAction_ROW_ACTION_REMOVE_DUPLICATE
				})
				after := rowsWhere(sh.s, isAuthoritative)
				for key, was := range before {
					// A recurring job's row also holds the time of its timer, which is derived.
					if is, ok := after[key]; is != was && !(ok && (key[0] == keys.KindJob || key[0] == keys.KindPhase)) && !(removesDuplicate && key[0] == keys.KindEnded) {
						t.Fatalf("the repair changed row %q", key)
					}
				}
				sh.resolve(t)
			}
		})
	}
}

// openable restricts a damage to the cases in which a node still starts.
func openable(plant func(*memState) bool) func(*memState) bool {
	return func(s *memState) (ok bool) {
		defer func() {
			if p := recover(); p != nil {
				_ = p.(keys.CorruptRow)
			}
		}()
		return plant(s) && Open(1, s) != nil
	}
}

func TestArbitraryDamageIsDiagnosedAndRepairedWithoutPanic(t *testing.T) {
	testtier.Slow(t)
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 2))
		healthy := healthyShards[seed%commonShards]()
		s := healthy.s.clone()
		if !openable(func(s *memState) bool { damageAtRandom(rng, s); return true })(s) {
			continue
		}
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			d, _ := healthy.reopened(seed, s).repair(t)
			if left := violationsOf(s); len(left) > 0 && len(d.Losses) == 0 {
				t.Fatalf("neither repaired nor reported: %v", left)
			}
			if _, err := d.MarshalVT(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// damageAtRandom removes a few rows, or changes a bit of their key or value. It spares the meta row and the events.
func damageAtRandom(rng *rand.Rand, s *memState) {
	for left := 1 + rng.IntN(3); left > 0; {
		key := []byte(s.keys[rng.IntN(len(s.keys))])
		if key[0] == keys.KindMeta || key[0] == keys.KindEvent {
			continue
		}
		left--
		value := slices.Clone(s.values[string(key)])
		s.Delete(key)
		switch choice := rng.IntN(3); {
		case choice == 0:
			continue
		case choice == 1 || len(value) == 0:
			key[1+rng.IntN(len(key)-1)] ^= 1 << rng.IntN(8)
		default:
			value[rng.IntN(len(value))] ^= 1 << rng.IntN(8)
		}
		s.Set(key, value)
	}
}

func TestDiscardRemovesOnlyTheValueThatWasDiagnosed(t *testing.T) {
	key := keys.Job("t", "broken")
	sh := damagedShards(t, 1, added(key, []byte{0xFF}))[0]
	loss := check.Diagnose(sh.s).Losses[0]
	sh.s.Set(key, []byte{0xFE})
	if sh.followAdvice(loss); sh.s.values[string(key)] == nil {
		t.Fatal("a row was discarded although it had changed")
	}
	if sh.followAdvice(check.Diagnose(sh.s).Losses[0]); sh.s.values[string(key)] != nil {
		t.Fatal("the row was not discarded")
	}
}

// rowCounter counts the rows that are read.
type rowCounter struct {
	rows.Reader
	rows int
}

func (r *rowCounter) Get(key []byte) ([]byte, bool) {
	r.rows++
	return r.Reader.Get(key)
}

func (r *rowCounter) Scan(start, end []byte, fn func(key, value []byte) bool) {
	r.Reader.Scan(start, end, func(key, value []byte) bool { r.rows++; return fn(key, value) })
}

func TestDiagnosisReadsRowsInProportionToTheShardEvenIfAllAreDamaged(t *testing.T) {
	reads := func(jobs int) int {
		sh := recurringShard(jobs)
		everywhere(without(keys.KindTimer, anyRow))(sh.s)
		r := &rowCounter{Reader: sh.s}
		check.Diagnose(r)
		return r.rows
	}
	if small, large := reads(100), reads(1000); large > 11*small {
		t.Errorf("%d reads for ten times the rows that took %d", large, small)
	}
}

func TestDiagnosisListsALimitedNumberOfLosses(t *testing.T) {
	sh := recurringShard(check.MaxLosses + 1)
	for range check.MaxLosses {
		without(keys.KindTimer, timerOf(keys.TimerOneShot))(sh.s)
	}
	if d := check.Diagnose(sh.s); len(d.Losses) != check.MaxLosses || d.MoreLosses {
		t.Errorf("at the limit: %d losses, more: %v", len(d.Losses), d.MoreLosses)
	}
	without(keys.KindTimer, timerOf(keys.TimerOneShot))(sh.s)
	if d := check.Diagnose(sh.s); len(d.Losses) != check.MaxLosses || !d.MoreLosses {
		t.Errorf("beyond the limit: %d losses, more: %v", len(d.Losses), d.MoreLosses)
	}
}

func TestDiagnosisNamesALimitedNumberOfRowsAndRemovesStrayTimersFirst(t *testing.T) {
	const jobs, strays, limit = 20, 5, 7
	sh := recurringShard(jobs)
	everywhere(without(keys.KindTimer, timerOf(keys.TimerRecurring)))(sh.s)
	for i := range strays {
		sh.s.Set(keys.JobTimer(bound.MaxInstantMS, keys.TimerRecurring, "t", fmt.Sprint("nobody-", i)), nil)
	}
	d := check.DiagnoseWithin(sh.s, limit)
	if len(d.Rows) != limit || d.Rows[strays-1].Action != storagev1.RowAction_ROW_ACTION_REMOVE_TIMER || d.Actions[0].Count != strays || d.Actions[1].Count != jobs {
		t.Fatalf("diagnosis: %v", d)
	}
	for range (jobs + strays + limit - 1) / limit {
		sh.do(commandsFor(check.DiagnoseWithin(sh.s, limit))[0])
	}
	checkInvariants(t, sh.s)
}

func TestAnUnreadableRowCanBeDiscardedDuringADryRun(t *testing.T) {
	s := newAuditShard(t, bound.MaxLevel)
	if r := s.do(&storagev1.Command{StartTask: &storagev1.StartTask{
		Id: "task", Kind: storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS, Filter: &storagev1.Filter{Tenant: "t", Queue: "q"}, DryRun: true,
	}}); r.Refusal != nil {
		t.Fatal(r.Refusal)
	}
	key := keys.Job("t", "unreadable")
	s.rows.Set(key, []byte{0xff})
	s.do(&storagev1.Command{Repair: &storagev1.Repair{Rows: []*storagev1.RepairRow{check.Diagnose(s.rows).Losses[0].Row}}})
	if _, ok := s.rows.Get(key); ok {
		t.Error("the row is still there")
	}
}
