package datadir

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestSpaceIsReclaimedOnlyOnceItIsShort(t *testing.T) {
	const reserve = 10 << 30
	for free, wantLeft := range map[uint64]int{2 * reserve: 3, 2*reserve - 1: 0} {
		synctest.Test(t, func(t *testing.T) {
			d, left := watch(t, free, 10*reserve, reserve), 3
			r := Reclaimer{Status: d.Status, Logger: d.cfg.Logger, Reclaim: func(context.Context, uint64) (bool, error) {
				d.next(d.free + reserve)
				left--
				return left > 0, nil
			}}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if err := r.Run(ctx); err != nil || left != wantLeft {
				t.Errorf("with %d bytes free, %d rounds are left, want %d (error: %v)", free, left, wantLeft, err)
			}
		})
	}
}
