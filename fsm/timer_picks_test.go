package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// timerMirror is a leader's copy of the timer rows, by key.
type timerMirror map[string]rows.TimerWork

func readTimerMirror(s *memState) timerMirror {
	mirror := timerMirror{}
	s.Scan([]byte{keys.KindTimer}, []byte{keys.KindTimer + 1}, func(key, value []byte) bool {
		mirror[string(key)], _ = rows.ReadTimerWork(uncounted{s}, key, value) // a damaged row has no work
		return true
	})
	return mirror
}

// follow applies an entry's changes, which must have the same result as reading the rows again.
func (mirror timerMirror) follow(t failer, s *memState, commands []*storagev1.Command, changes []rows.TimerChange) {
	isRepair := slices.ContainsFunc(commands, func(c *storagev1.Command) bool { return c.Repair != nil })
	for _, c := range changes {
		if c.IsRemoved {
			delete(mirror, string(c.Key))
		} else {
			mirror[string(c.Key)] = c.Work()
		}
	}
	stored := readTimerMirror(s)
	for key, want := range stored {
		got, ok := mirror[key]
		if ok && isRepair && got.ReadyKey == nil && keys.MustTimer([]byte(key)).Kind == keys.TimerRecurring {
			continue // a repair reports no work for it, so it fires without waiting for a pick
		}
		if !ok || !bytes.Equal(got.ReadyKey, want.ReadyKey) || got.CanWait != want.CanWait || got.UnblockedMS != want.UnblockedMS {
			t.Fatalf("timer %q (reported: %t) has the work %+v, but its row has %+v", key, ok, got, want)
		}
	}
	if len(mirror) != len(stored) {
		t.Fatalf("%d timers were removed without a report", len(mirror)-len(stored))
	}
}

// claimTimers picks up to n due timers, by their keys or those of their jobs, and compares each lease with its prediction.
// It returns the candidates without a recurring job's further runs, which have become ready.
func (m *modelTest) claimTimers(n int, candidates []*modelExecution) (granted int, rest []*modelExecution) {
	for _, key := range timerKeys(m.s, func(t keys.Timer) bool { return t.AtMS <= m.now }) {
		timer, work := keys.MustTimer(key), readTimerMirror(m.s)[string(key)]
		if granted == n || work.ReadyKey == nil || m.oneIn(3) {
			continue
		}
		if timer.Kind == keys.TimerOneShot && m.oneIn(2) {
			key = keys.Job(timer.ID.Tenant, timer.ID.JobID)
		}
		r := m.must(&storagev1.Command{Claim: &storagev1.Claim{ClaimId: "c", Worker: "w", Queues: []string{"q"}, Picks: [][]byte{key}}})
		expectEqual(m, "fired timers", r.Fired, 1)
		m.granted(r.Leases, candidates)
		granted += len(r.Leases)
		if timer.Kind == keys.TimerRecurring && len(r.Leases) == 1 {
			for _, ref := range m.effects.Ready {
				candidates = slices.DeleteFunc(candidates, func(e *modelExecution) bool { return e.id == keys.MustIdentity(ref.Key) })
			}
		}
		for _, e := range r.Leases {
			predicted := keys.MustIdentity(work.ReadyKey)
			if e = e.CloneVT(); timer.Kind == keys.TimerRecurring && m.jobs[e.JobId].verdicts[predicted.NominalMS] == "skipped" {
				e.NominalMs = predicted.NominalMS // a later occurrence runs instead of a missed one
			}
			expectEqual(m, "predicted ready key", string(work.ReadyKey), string(keys.Ready(e)))
			if LeaseBytes(e) > work.LeaseBytes {
				m.t.Fatalf("the lease has %d bytes, but at most %d were predicted", LeaseBytes(e), work.LeaseBytes)
			}
		}
	}
	return granted, candidates
}

// buildPick builds a claim of the timers of the jobs in timers=a,b, and of the keys of those in jobs=c,d.
func buildPick(sc *script, a args) *storagev1.Command {
	c := &storagev1.Claim{ClaimId: "c", Worker: "w", Queues: strings.Split(a.str("queues", "q"), ","), Prefetch: a.has("prefetch")}
	for id := range strings.SplitSeq(a.str("timers", "-"), ",") {
		c.Picks = append(c.Picks, timerKeys(sc.s, func(t keys.Timer) bool { return t.ID.JobID == id })...)
	}
	if a.has("jobs") {
		for id := range strings.SplitSeq(a.m["jobs"], ",") {
			c.Picks = append(c.Picks, keys.Job("t", id))
		}
	}
	return &storagev1.Command{Claim: c}
}

func claimOf(picks ...[]byte) *storagev1.Command {
	return &storagev1.Command{Claim: &storagev1.Claim{ClaimId: "c", Worker: "w", Queues: []string{"q", "queue"}, Picks: picks}}
}

func TestKeyBudgetOfTimerPicks(t *testing.T) {
	const n = 100
	b := newBudget(t)
	b.apply(createMany(0, n, b.now))
	b.s.resetCounts()
	b.apply(claimOf(timerKeys(b.s, func(keys.Timer) bool { return true })...))
	b.spends("pick a timer: 2, reading its row", map[string]int{"get t": n, "-t": n, "+l": n, "+t": 1, "+m": 1, "+e": 1})

	b.apply(createMany(n, 1, b.now))
	b.s.resetCounts()
	b.apply(claimOf(keys.Job("tenant", fmt.Sprintf("job-%08d", n))))
	b.spends("pick a job: also reading its row", map[string]int{"get j": 1, "get t": 1, "-t": 1, "+l": 1, "+t": 1, "+m": 1, "+e": 1})
}

func TestAClaimSkipsMalformedPicksAndLeasesAJobOfItsOwnEntry(t *testing.T) {
	sc := newScript(t)
	claim := claimOf(nil, []byte{keys.KindTimer}, []byte{keys.KindJob}, keys.Meta(), keys.Job("t", "a"))
	if r := sc.apply(commands["create"](sc, parseArgs(t, "create id=a delay=0s")), claim)[1]; len(r.Leases) != 1 || r.Fired != 1 {
		t.Errorf("got %+v, want one lease", r)
	}
}

func TestTheClaimsOfAnEntryShareOneBoundOnWork(t *testing.T) {
	const jobs, overdue = 40, 50
	sc := newScript(t)
	for i := range jobs {
		sc.line(&strings.Builder{}, fmt.Sprintf("create id=%d every=1s anchor=1s", i))
	}
	sc.now += overdue * 1000
	// Each claim also names a timer of the present, so all the overdue runs go before its last pick.
	latest := keys.JobTimer(sc.now, keys.TimerOneShot, "t", "gone")
	var claims []*storagev1.Command
	for picks := range slices.Chunk(timerKeys(sc.s, func(keys.Timer) bool { return true }), 8) {
		claims = append(claims, claimOf(append(picks, latest)...))
	}
	for entries := uint64(1); entries <= 2; entries++ {
		sc.apply(claims...)
		if meta := sc.m.Meta(); meta.Ready+meta.Leased != entries*bound.MaxBatch {
			t.Errorf("%d executions after %d entries, want %d for each", meta.Ready+meta.Leased, entries, bound.MaxBatch)
		}
	}
}
