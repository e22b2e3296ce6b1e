package split

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/control"
)

func TestAHoldLastsAMinuteAfterItsRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		records := control.NewMemory().Plane()
		hold := NewHold(records)
		check := func(changeErr error, after time.Duration, want bool) {
			t.Helper()
			time.Sleep(after)
			if held, err := hold.IsHeld(t.Context()); held != want || err != nil || changeErr != nil {
				t.Fatalf("held: %v; errors: %v, %v", held, changeErr, err)
			}
		}
		check(hold.Renew(t.Context()), renewAfter, true)
		check(hold.Renew(t.Context()), holdFor-time.Millisecond, true)
		check(nil, time.Millisecond, false)
		check(hold.Renew(t.Context()), 0, true)
		check(hold.Release(t.Context()), 0, false)
		fromWrongClock := fmt.Append(nil, time.Now().Add(2*holdFor).UnixMilli()+1)
		_, err := records.PutRecord(t.Context(), control.Record{Key: control.SealHoldRecord, Value: fromWrongClock})
		check(err, 0, false)
	})
}
