package export

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

type countingHold struct {
	hangs    bool
	renewals int
}

func (h *countingHold) Renew(ctx context.Context) error {
	if h.renewals++; h.hangs {
		<-ctx.Done()
	}
	return ctx.Err()
}

func (h *countingHold) Release(context.Context) error { return nil }

func TestMostPagesDoNotWaitForTheControlPlane(t *testing.T) {
	for hangs, pause := range map[bool]time.Duration{false: minRenewPause, true: renewPauseFactor * holdTimeout} {
		synctest.Test(t, func(t *testing.T) {
			hold := &countingHold{hangs: hangs}
			holder := NewHolder(hold)
			pageAfter := func(d time.Duration, want int) {
				t.Helper()
				time.Sleep(d)
				if holder.renew(t.Context()); hold.renewals != want {
					t.Fatalf("hanging: %t; got %d renewals, want %d", hangs, hold.renewals, want)
				}
			}
			pageAfter(0, 1)
			pageAfter(pause-1, 1)
			pageAfter(1, 2)
			holder.release(t.Context())
			pageAfter(0, 3)
		})
	}
}
