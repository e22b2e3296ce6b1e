package timers

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// all returns the table's timers in key order.
func (tb *table) all() (timers []slot) {
	for number, c := range tb.chunks {
		for index := range chunkTimers {
			if c.used&(1<<index) != 0 {
				timers = append(timers, slot(number*chunkTimers+index+1))
			}
		}
	}
	slices.SortFunc(timers, tb.compareKeys)
	return timers
}

func TestATableFindsItsKeysWhileItGrowsAndShrinks(t *testing.T) {
	tb, rng, want := newTable(), rand.New(rand.NewPCG(1, 1)), map[string]Ref{}
	var keys []string
	for i := range 5 * minBuckets * bucketGrowth {
		key := fmt.Sprint(strings.Repeat("k", inlineKeyBytes-8+rng.IntN(8)), i)
		keys, want[key] = append(keys, key), tb.ref(tb.add([]byte(key)))
	}
	rng.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	for _, key := range keys {
		ref := want[key]
		if tb.find([]byte(key)) != ref.slot || !tb.has(ref) || string(tb.key(ref.slot)) != key {
			t.Fatalf("the table has lost %q", key)
		}
		tb.remove(ref.slot)
		other := tb.add([]byte("other")) // this may get the same slot
		if tb.find([]byte(key)) != 0 || tb.has(ref) {
			t.Fatalf("the table still has %q", key)
		}
		tb.remove(other)
		tb.trim()
	}
	if tb.len != 0 || len(tb.buckets) != minBuckets || len(tb.longKeys) != 0 {
		t.Errorf("%d timers, %d buckets and %d long keys are left", tb.len, len(tb.buckets), len(tb.longKeys))
	}
}

func newDueIndex(waiting int) *Index {
	ix := NewIndex(0, time.Time{})
	ix.Limits = Limits{Waiting: waiting, Urgent: 1}
	return ix
}

func report(ix *Index) {
	ix.Changes(func(*Flow, int, bool) {})
	ix.Tally(func(*Flow, int) {})
}

// addDue admits a job. It returns false if the job has to fire instead of waiting.
func addDue(ix *Index, id, fairnessKey string, dueMS int64) (Ref, bool) {
	e := &storagev1.Execution{Tenant: "tenant", JobId: id, NominalMs: dueMS, Template: &storagev1.Template{Queue: "q", FairnessKey: fairnessKey}}
	timer, _ := ix.Expect(keys.Job(e.Tenant, id), dueMS, rows.TimerWork{ReadyKey: keys.Ready(e), CanWait: true}, time.Time{})
	ix.Admit(1, func(*Flow, keys.TimerKind) bool { return false })
	report(ix)
	return timer, ix.due.urgent.len == 0
}

func TestALongFlowStaysSorted(t *testing.T) {
	const jobs = 20 * blockJobs
	ix, rng := newDueIndex(2*jobs), rand.New(rand.NewPCG(1, 2))
	var want []string
	for i, n := range rng.Perm(jobs) {
		if i > jobs/2 { // these arrive in order
			n = jobs + i
		}
		id := fmt.Sprintf("%06d", n)
		if timer, _ := addDue(ix, id, "", int64(n/3)); rng.IntN(4) == 0 {
			ix.Remove(timer)
		} else {
			want = append(want, string(keys.Job("tenant", id)))
		}
	}
	slices.Sort(want)
	f := ix.Flow(string(keys.ReadyStreamPrefix("q", 0, "tenant", "")))
	for _, key := range want {
		if timer, _ := ix.Pick(f); string(ix.Key(timer)) != key {
			t.Fatalf("picked %q, want %q", ix.Key(timer), key)
		}
	}
	if f.Len() != 0 {
		t.Errorf("%d jobs are left", f.Len())
	}
}

func liveBytes() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(min(stats.HeapAlloc, math.MaxInt32))
}

func TestAFullDueSetFitsItsBudgetAndGivesItBack(t *testing.T) {
	const waiting = 50_000
	if size := unsafe.Sizeof(timer{}); size != 128 {
		t.Errorf("a timer has %d bytes", size)
	}
	for name, describe := range map[string]func(i int) (id, fairnessKey string){
		"few flows":       func(i int) (string, string) { return fmt.Sprint("job-", i), fmt.Sprint(i % 100) },
		"a flow each":     func(i int) (string, string) { return fmt.Sprint("job-", i), fmt.Sprint("customer-", i) },
		"the longest ids": func(i int) (string, string) { return fmt.Sprintf("%0128d", i), "" },
	} {
		timers := make([]Ref, 0, waiting+1)
		before, ix := liveBytes(), newDueIndex(waiting)
		for hasRoom := true; hasRoom; {
			id, fairnessKey := describe(len(timers))
			var timer Ref
			timer, hasRoom = addDue(ix, id, fairnessKey, int64(len(timers)))
			timers = append(timers, timer)
		}
		const budget = waiting * timerBytes
		if used := liveBytes() - before; used > budget*11/10 || used < budget/2 {
			t.Errorf("%s: %d jobs take %d bytes of %d", name, len(timers), used, budget)
		}
		for _, timer := range timers {
			ix.Remove(timer)
			report(ix)
			ix.Notice(0, time.Time{})
		}
		if used := liveBytes() - before; used > budget/10 || ix.due.bytes != 0 {
			t.Errorf("%s: %d bytes are left, and %d are counted", name, used, ix.due.bytes)
		}
		runtime.KeepAlive(timers)
	}
}
