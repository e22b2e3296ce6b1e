package fsm

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// derivedDamage is damage that a repair mends without a person.
type derivedDamage struct {
	name  string
	plant func(*memState) bool
	// stopsWhenDue means that the shard cannot run for long with this damage, because a wrong timer would fire or jobs would
	// start out of order.
	stopsWhenDue bool
}

func usageChanged(change func(*storagev1.Usage)) func(*memState) bool {
	return func(s *memState) bool {
		return firstRow(s, keys.KindPermit, func(key, value []byte) bool {
			u := &storagev1.Usage{}
			if key[1] != keys.PermitUsage || u.UnmarshalVT(value) != nil {
				return false
			}
			change(u)
			s.Set(key, rows.MustEncode(u.MarshalVT()))
			return true
		})
	}
}

// timerCopied stores the first timer of a kind a second time, a minute later.
func timerCopied(kind keys.TimerKind) func(*memState) bool {
	return func(s *memState) bool {
		return firstRow(s, keys.KindTimer, func(key, value []byte) bool {
			t, _ := keys.ParseTimer(key)
			return t.Kind == kind && added(append(keys.TimerStart(t.AtMS+bound.MinuteMS), key[9:]...), value)(s)
		})
	}
}

func expiryMoved(what byte) func(*memState) bool {
	return func(s *memState) bool {
		return firstRow(s, keys.KindExpiry, func(key, _ []byte) bool {
			if key[9] != what {
				return false
			}
			s.Delete(key)
			return added(keys.Expiry(bound.MaxInstantMS, what, key[10:]), nil)(s)
		})
	}
}

var derivedDamages = []derivedDamage{
	{name: "every counter too high", plant: metaChanged(func(m *storagev1.Meta) {
		for i, g := range rows.GaugesAtLevel(m) {
			*g.Value += uint64(i) + 1
		}
	})},
	{name: "counters too low", plant: metaChanged(func(m *storagev1.Meta) { m.Jobs, m.Ready, m.Leased = 0, 0, 0 })},
	{name: "counter below zero", plant: metaChanged(func(m *storagev1.Meta) { m.Waiting -= 1000 })},
	{name: "fencing number too low", plant: metaChanged(func(m *storagev1.Meta) { m.Fencing = 0 }), stopsWhenDue: true},
	{name: "incarnation too low", plant: metaChanged(func(m *storagev1.Meta) { m.Incarnation = 0 }), stopsWhenDue: true},
	{name: "usage too high", plant: usageChanged(func(u *storagev1.Usage) { u.PendingJobs, u.StoredBytes = u.PendingJobs+3, u.StoredBytes+99 })},
	{name: "usage too low", plant: usageChanged(func(u *storagev1.Usage) { u.ReadyExecutions -= 2 })},
	{name: "usage row of a tenant without a quota", plant: added(keys.Usage("nobody"), nil)},

	{name: "recurring timers missing", plant: everywhere(without(keys.KindTimer, timerOf(keys.TimerRecurring)))},
	{name: "recurring timer at the wrong time", plant: timerMoved(keys.TimerRecurring), stopsWhenDue: true},
	{name: "recurring timer stored twice", plant: timerCopied(keys.TimerRecurring), stopsWhenDue: true},
	{name: "recurring timer of no job", plant: added(keys.JobTimer(bound.MaxInstantMS, keys.TimerRecurring, "t", "nobody"), []byte("q0"))},
	{name: "recurring timer of the wrong queue", plant: func(s *memState) bool {
		return firstRow(s, keys.KindTimer, func(key, _ []byte) bool {
			return keys.TimerKindOf(key) == keys.TimerRecurring && added(key, []byte("other"))(s)
		})
	}},
	{name: "expansion timers missing", plant: everywhere(without(keys.KindTimer, timerOf(keys.TimerExpand)))},
	{name: "expansion timer at the wrong time", plant: timerMoved(keys.TimerExpand), stopsWhenDue: true},
	{name: "resume timers missing", plant: everywhere(without(keys.KindTimer, timerOf(keys.TimerResume)))},
	{name: "resume timer at the wrong time", plant: timerMoved(keys.TimerResume), stopsWhenDue: true},
	{name: "pause timers missing", plant: everywhere(without(keys.KindTimer, timerOf(keys.TimerPauseEnd)))},
	{name: "pause timer at the wrong time", plant: timerMoved(keys.TimerPauseEnd), stopsWhenDue: true},
	{name: "pause timer of no pause", plant: added(keys.PauseTimer(bound.MaxInstantMS, keys.ScopeRule, "nobody"), nil)},
	{name: "start deadline timers missing", plant: everywhere(without(keys.KindTimer, timerOf(keys.TimerStartDeadline)))},
	{name: "retry at the wrong time", plant: timerMoved(keys.TimerRetry), stopsWhenDue: true},
	{name: "retry index missing", plant: everywhere(without(keys.KindRetrying, anyRow))},
	{name: "parked rows missing", plant: everywhere(without(keys.KindParked, anyRow))},
	{name: "parked row of no job", plant: added(keys.Parked("t", "nobody"), nil), stopsWhenDue: true},
	{name: "low-water mark above the timers", plant: metaChanged(func(m *storagev1.Meta) { m.LowWaterMs = bound.MaxInstantMS })},

	{name: "lease timers missing", plant: everywhere(without(keys.KindTimer, timerOf(keys.TimerLeaseEnd)))},
	{name: "lease timer years late", plant: leaseTimer(func(s *memState, t keys.Timer, value []byte) {
		s.Set(keys.LeaseTimer(bound.MaxInstantMS, t.First), value)
	})},
	{name: "extra lease timer years late", plant: func(s *memState) bool {
		return added(keys.LeaseTimer(bound.MaxInstantMS, 0), rows.EncodeU64(rows.ReadMeta(s).Fencing))(s)
	}},

	{name: "expiry of idempotency records missing", plant: everywhere(without(keys.KindExpiry, expiryOf(keys.ExpireRecord)))},
	{name: "expiry of dead letters missing", plant: everywhere(without(keys.KindExpiry, expiryOf(keys.ExpireDead)))},
	{name: "expiry of deleted jobs missing", plant: everywhere(without(keys.KindExpiry, expiryOf(keys.ExpireJob)))},
	{name: "expiry of tasks missing", plant: everywhere(without(keys.KindExpiry, expiryOf(keys.ExpireTask)))},
	{name: "expiry of payloads missing", plant: everywhere(without(keys.KindExpiry, expiryOf(keys.ExpireBlob)))},
	{name: "expiry of logs missing", plant: everywhere(without(keys.KindExpiry, expiryOf(keys.ExpireLog)))},
	{name: "expiry of a dead letter at the wrong time", plant: expiryMoved(keys.ExpireDead)},
	{name: "expiry of no row", plant: added(keys.Expiry(bound.MaxInstantMS, keys.ExpireTask, keys.Task("none")[1:]), nil)},
	{name: "expiry of runs missing", plant: everywhere(without(keys.KindExpiry, expiryOf(keys.ExpireRun)))},
	{name: "wake timers missing", plant: everywhere(without(keys.KindTimer, timerOf(keys.TimerWake)))},
	{name: "rows of sequences missing", plant: everywhere(without(keys.KindSequence, anyRow)), stopsWhenDue: true},
	{name: "pause marker of no job", plant: added(keys.Stop("t", "nobody"), rows.Stop{Paused: true}.Encode())},
}

func forEachDerivedDamage(t *testing.T, test func(t *testing.T, damage derivedDamage, sh repairShard)) {
	for _, damage := range derivedDamages {
		t.Run(damage.name, func(t *testing.T) {
			for _, sh := range damagedShards(t, 2, damage.plant) {
				test(t, damage, sh)
			}
		})
	}
}

func TestRepairDerivesDamagedRowsAgainAndLeavesAuthoritativeRowsAlone(t *testing.T) {
	forEachDerivedDamage(t, func(t *testing.T, _ derivedDamage, sh repairShard) {
		before := rowsWhere(sh.s, isAuthoritative)
		if d := check.Diagnose(sh.s); len(d.Losses)+len(d.Withheld) > 0 {
			t.Fatalf("the damage is reported as a loss: %v", d)
		}
		sh.repair(t)
		checkInvariants(t, sh.s)
		if !maps.Equal(before, rowsWhere(sh.s, isAuthoritative)) {
			t.Fatal("the repair changed an authoritative row")
		}
		sh.traffic(30)
		checkInvariants(t, sh.s)
	})
}

func TestARepeatedRepairChangesNothing(t *testing.T) {
	forEachDerivedDamage(t, func(t *testing.T, _ derivedDamage, sh repairShard) {
		_, commands := sh.repair(t)
		before := sh.s.hash()
		for _, c := range commands {
			r := sh.do(c)
			if c.Repair.Recount != nil && (r.Refusal == nil || r.Refusal.Code != result.Moved) {
				t.Fatalf("a repeated recount returned %v", r.Refusal)
			}
			if slices.ContainsFunc(r.Items, func(item result.Item) bool { return !item.Duplicate }) || sh.s.hash() != before {
				t.Fatalf("%v took effect twice", c)
			}
		}
		for range 5 {
			sh.traffic(5)
			for _, c := range commands {
				sh.do(c)
			}
			checkInvariants(t, sh.s)
		}
	})
}

func TestAPlanThatTrafficHasOutdatedDoesNoHarm(t *testing.T) {
	forEachDerivedDamage(t, func(t *testing.T, damage derivedDamage, sh repairShard) {
		if damage.stopsWhenDue {
			return
		}
		commands := commandsFor(check.Diagnose(sh.s))
		sh.traffic(20)
		before, rows := violationsOf(sh.s), rowsWhere(sh.s, isAuthoritative)
		for _, c := range commands {
			sh.do(c)
		}
		for _, v := range violationsOf(sh.s) {
			// The next round recounts the usage of a restored row, and releases a parked job whose pause has ended meanwhile.
			if v.Rule != check.RuleCounter && v.Key[0] != keys.KindParked && !slices.ContainsFunc(before, func(old check.Violation) bool { return bytes.Equal(old.Key, v.Key) }) {
				t.Fatalf("the outdated plan caused %s", v)
			}
		}
		if !maps.Equal(rows, rowsWhere(sh.s, isAuthoritative)) {
			t.Fatal("the outdated plan changed an authoritative row")
		}
		sh.repair(t)
		checkInvariants(t, sh.s)
	})
}

func TestCountersAreCorrectedByDifferenceWhileTrafficContinues(t *testing.T) {
	for _, sh := range damagedShards(t, 5, func(s *memState) bool {
		return metaChanged(func(m *storagev1.Meta) { m.Jobs += 7; m.Ready -= 1000 })(s) &&
			usageChanged(func(u *storagev1.Usage) { u.StoredBytes += 5 })(s)
	}) {
		recount := check.Diagnose(sh.s).Recount
		sh.traffic(40)
		if r := sh.do(&storagev1.Command{Repair: &storagev1.Repair{Recount: recount}}); r.Refusal != nil {
			t.Fatal(r.Refusal)
		}
		checkInvariants(t, sh.s)
	}
}

// The command trusts nothing in a plan: whichever action names a healthy row, the shard stays healthy.
func TestRepairRechecksEveryRowThatItIsGiven(t *testing.T) {
	rules := []string{check.RuleTimer, check.RuleLease, check.RuleHousekeeping, check.RulePayload, check.RuleMarker, check.RuleCounter, check.RuleOccurrence, check.RuleRow, "unknown"}
	for i, build := range healthyShards[:2] {
		healthy := build()
		sh := healthy.reopened(uint64(i), healthy.s.clone())
		before := rowsWhere(sh.s, isNotMeta)
		var rows []*storagev1.RepairRow
		for _, key := range sh.s.keys {
			for _, rule := range rules {
				for action := range storagev1.RowAction_name {
					rows = append(rows, &storagev1.RepairRow{Key: []byte(key), Rule: rule, Action: storagev1.RowAction(action)})
				}
			}
		}
		for _, c := range commandsFor(&storagev1.Diagnosis{Rows: rows}) {
			sh.do(c)
		}
		checkInvariants(t, sh.s)
		for key, value := range before {
			if got, ok := sh.s.values[key]; !ok || string(got) != value {
				t.Fatalf("row %q was changed", key)
			}
		}
		sh.traffic(50)
		checkInvariants(t, sh.s)
	}
}

func TestRepairedTimersAreAnnouncedToTheLeader(t *testing.T) {
	for name, plant := range map[string]func(*memState) bool{
		"missing": everywhere(without(keys.KindTimer, timerOf(keys.TimerRecurring))),
		"hidden":  metaChanged(func(m *storagev1.Meta) { m.LowWaterMs = bound.MaxInstantMS }),
	} {
		sh := damagedShards(t, 1, plant)[0]
		for _, c := range commandsFor(check.Diagnose(sh.s)) {
			if _, effects := sh.doWithEffects(c); len(effects.Timers) != len(c.Repair.Rows) || len(effects.Timers) == 0 {
				t.Errorf("%d of %d %s timers were announced", len(effects.Timers), len(c.Repair.Rows), name)
			}
		}
	}
}

// With a parked counter of 0, the end of a pause starts no release task, so its jobs would never run again.
func TestRepairReleasesJobsThatAWrongCounterHasStranded(t *testing.T) {
	sh := recurringShard(3)
	sh.do(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Paused: true}})
	sh.now += 2 * bound.HourMS
	sh.do(&storagev1.Command{Advance: &storagev1.Advance{}})
	metaChanged(func(m *storagev1.Meta) { m.Parked = 0 })(sh.s)
	sh = sh.reopened(1, sh.s)
	sh.do(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 2}})
	if d, _ := sh.repair(t); len(d.Losses) > 0 || len(rows.Tasks(sh.s)) != 1 || sh.m.Meta().Parked != 3 {
		t.Fatalf("diagnosis %v, tasks %v, meta %v", d, rows.Tasks(sh.s), sh.m.Meta())
	}
	sh.do(&storagev1.Command{StepTask: &storagev1.StepTask{Id: rows.Tasks(sh.s)[0].Id, Limit: 100}})
	checkInvariants(t, sh.s)
	if parked := sh.m.Meta().Parked; parked != 0 {
		t.Errorf("%d jobs are still parked", parked)
	}
}

func TestRepairIsRefusedAtLevel1(t *testing.T) {
	sh := repairShard{newRecorder(1, 1)}
	sh.traffic(50)
	metaChanged(func(m *storagev1.Meta) { m.Jobs++ })(sh.s)
	sh = sh.reopened(1, sh.s)
	d, before := check.Diagnose(sh.s), sh.s.hash()
	if d.Level != 1 || d.Recount == nil {
		t.Fatalf("diagnosis: %v", d)
	}
	// A released binary does not know the field, so it sees an empty command.
	got, want := sh.do(commandsFor(d)[0]).Refusal, sh.do(&storagev1.Command{}).Refusal
	if got == nil || got.Code != want.Code || got.Message != want.Message || sh.s.hash() != before {
		t.Errorf("refusal %v, want %v and no change", got, want)
	}
}

func TestRepairRefusesOversizedAndMalformedCommandsWhole(t *testing.T) {
	sh := damagedShards(t, 1, without(keys.KindTimer, timerOf(keys.TimerRecurring)))[0]
	row, before, gauges := check.Diagnose(sh.s).Rows[0], sh.s.hash(), len(rows.GaugesOf(sh.m.Meta()))
	rows := func(n int) []*storagev1.RepairRow { return slices.Repeat([]*storagev1.RepairRow{row}, n) }
	usage := func(n int) *storagev1.Recount {
		return &storagev1.Recount{Usage: slices.Repeat([]*storagev1.UsageCorrection{{Tenant: "nobody"}}, n)}
	}
	counters := func(n int, name string) *storagev1.Recount {
		return &storagev1.Recount{Counters: slices.Repeat([]*storagev1.CounterCorrection{{Name: name, Counted: 1}}, n)}
	}
	for _, c := range []struct {
		field  string
		repair *storagev1.Repair
	}{
		{"rows", &storagev1.Repair{Rows: rows(bound.MaxRepairRows + 1)}},
		{"rows", &storagev1.Repair{Rows: append(rows(1), &storagev1.RepairRow{})}},
		{"rows", &storagev1.Repair{Rows: append(rows(1), &storagev1.RepairRow{Key: []byte("A")})}},
		{"recount.usage", &storagev1.Repair{Rows: rows(1), Recount: usage(bound.MaxRepairRows + 1)}},
		{"recount.counters", &storagev1.Repair{Rows: rows(1), Recount: counters(1, "fencing")}},
		{"recount.counters", &storagev1.Repair{Rows: rows(1), Recount: counters(gauges+1, "jobs")}},
	} {
		if r := sh.do(&storagev1.Command{Repair: c.repair}).Refusal; r == nil || r.Field != c.field || sh.s.hash() != before {
			t.Fatalf("refusal %v, want one of %s and no change", r, c.field)
		}
	}
	r := sh.do(&storagev1.Command{Repair: &storagev1.Repair{Rows: rows(bound.MaxRepairRows), Recount: usage(bound.MaxRepairRows)}})
	if r.Refusal != nil || len(r.Items) != bound.MaxRepairRows || r.Items[0].Duplicate || !r.Items[1].Duplicate {
		t.Errorf("the largest command returned %v", r)
	}
}

// recurringShard returns a shard with n recurring jobs, and one-shot jobs as many, that are due in an hour.
func recurringShard(n int) repairShard {
	sh := newRepairShard(1, 0)
	for i := range n {
		item := func(id string, schedule *storagev1.Schedule) *storagev1.CreateJob {
			return &storagev1.CreateJob{
				Tenant: "t", JobId: fmt.Sprintf("%s-%05d", id, i), Hash: []byte{1}, Schedule: schedule, Template: &storagev1.Template{Queue: "q"},
			}
		}
		sh.do(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{
			item("every", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: bound.HourMS}}), item("once", &storagev1.Schedule{DelayMs: bound.HourMS}),
		}}})
	}
	return sh
}

func TestTheLargestRepairTouchesNoMoreRowsThanAnyOtherEntry(t *testing.T) {
	sh := recurringShard(3 * bound.MaxRepairRows)
	everywhere(without(keys.KindTimer, timerOf(keys.TimerRecurring)))(sh.s)
	commands := commandsFor(check.Diagnose(sh.s))
	sh.s.resetCounts()
	sh.do(commands[0])
	touched := 0
	for _, counts := range []map[byte]int{sh.s.puts, sh.s.dels, sh.s.hits, sh.s.misses} {
		for _, n := range counts {
			touched += n
		}
	}
	if len(commands) != 3 || touched > bound.MaxBatch {
		t.Errorf("the first of %d commands touched %d rows", len(commands), touched)
	}
}
