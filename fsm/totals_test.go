package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestGrowthOfEveryTotalIsAdded(t *testing.T) {
	times := func(n uint64) Totals {
		return TotalsOf(&storagev1.Meta{
			AcceptedTotal: n, AutoPausedTotal: 2 * n, FiredTotal: 3 * n, LateTotal: 4 * n, SkippedBy: []uint64{5 * n, 6 * n},
			Fencing: 7 * n, LostTotal: 8 * n, SucceededTotal: 9 * n, FailedTotal: 10 * n, RetriedTotal: 11 * n,
			DeadTotal: 43 * n, PoisonedTotal: 13 * n, StaleTotal: 14 * n, ConflictsTotal: 15 * n, DuplicatesTotal: 16 * n,
			TimedOutTotal: 17 * n, RestoredDeadTotal: 18 * n, RestoredSkippedTotal: 19 * n, JournalEntriesTotal: 20 * n, SignalsTotal: 21 * n,
			StepFailuresTotal: 22 * n,
		})
	}
	sum := times(1)
	if want := (Totals{1, 2, 3, 4, [len(series.Whys)]uint64{5, 6}, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22}); sum != want {
		t.Errorf("totals %+v, want %+v", sum, want)
	}
	if sum.AddGrowth(times(10), times(12)); sum != times(3) {
		t.Errorf("sum %+v, want %+v", sum, times(3))
	}
}
