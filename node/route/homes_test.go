package route

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func TestACircuitVisitsEveryPositionOnce(t *testing.T) {
	for n := range 70 {
		for i := range 20 {
			got := slices.Compact(slices.Sorted(homeWorkerOf(fmt.Sprint(i), nil).Circuit(i, n)))
			if len(got) != n || n > 0 && got[n-1] != n-1 {
				t.Fatalf("worker %d, %d shards: %v", i, n, got)
			}
		}
	}
}

func TestAStayEndsAtEachOfItsLimits(t *testing.T) {
	for name, c := range map[string]struct {
		max, granted int
		pause        time.Duration
		wantClaims   int
	}{
		"claims":         {1, 1, 0, MaxHomeClaims},
		"executions":     {maxHomeExecutions / 2, maxHomeExecutions / 2, 0, 2},
		"time":           {1, 1, MaxHomeStay / 4, 4},
		"unfilled claim": {10, 9, 0, 1},
	} {
		var table homeTable
		claim, now, claims := homeClaim{Worker: 7, Max: c.max}, time.Unix(0, 0), 0
		first := table.Begin(claim, 9, now)
		for start := first; start.At == first.At && claims < 100; start = table.Begin(claim, 9, now) {
			table.End(claim, start, homeGrant{Store: "a", At: start.At, Leases: c.granted}, now)
			claims, now = claims+1, now.Add(c.pause)
		}
		if claims != c.wantClaims {
			t.Errorf("%s: the stay had %d claims, want %d", name, claims, c.wantClaims)
		}
	}
}

func TestALateResultDoesNotMoveAWorkerBack(t *testing.T) {
	var table homeTable
	claim, now := homeClaim{Worker: 7, Max: 1}, time.Unix(0, 0)
	slow := table.Begin(claim, 9, now)
	now = now.Add(MaxHomeStay)
	moved := table.Begin(claim, 9, now)
	table.End(claim, slow, homeGrant{Store: "a", At: slow.At, Leases: 1}, now)
	if got := table.Begin(claim, 9, now); got.At != moved.At || got.At == slow.At {
		t.Errorf("the positions were %d, %d and %d", slow.At, moved.At, got.At)
	}
}

func TestTheTableIsBounded(t *testing.T) {
	var table homeTable
	for w := range homeWorker(3 * maxWorkers) {
		table.Begin(homeClaim{Worker: w, Max: 1}, 9, time.Time{})
	}
	if n := len(table.young) + len(table.old); n != 2*maxWorkers {
		t.Errorf("it holds %d workers", n)
	}
}
