package loop

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// Until checks often during the first second, and seldom during the minutes that a start may take.
func TestUntilSlowsDownAfterOneSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checks, began := 0, time.Now()
		err := Until(t.Context(), func() bool {
			checks++
			return time.Since(began) >= time.Minute
		})
		if want := int(time.Second/fastCheck + (time.Minute-time.Second)/slowCheck); err != nil || checks > want+2 || checks < want/2 {
			t.Errorf("%d checks in a minute, want %d: %v", checks, want, err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := Until(ctx, func() bool { return false }); err == nil {
			t.Error("Until returned nil although the condition is false and the context has ended")
		}
	})
}
