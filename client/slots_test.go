package client

import (
	"testing"
	"testing/synctest"
	"time"
)

// A worker with 16 places, all taken, claims at once when four are free, and for fewer a linger after the first.
func TestSlotsComeTogether(t *testing.T) {
	for freed, want := range map[int]time.Duration{1: slotsLinger, 3: slotsLinger, 4: 0} {
		synctest.Test(t, func(t *testing.T) {
			s := newSlots(16, 0, 16)
			s.take(claimSize{total: 16}, 16, false, 0)
			first := time.Now().Add(time.Minute)
			time.AfterFunc(time.Minute, func() {
				for range freed {
					synctest.Wait()
					s.handled()
				}
			})
			if free := s.wait(t.Context(), 0).total; free != freed || time.Since(first) != want {
				t.Errorf("%d free after %v, want %d after %v", free, time.Since(first), freed, want)
			}
		})
	}
}
