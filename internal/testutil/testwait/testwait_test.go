package testwait

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// recorder keeps a failure's message instead of ending the test.
type recorder struct {
	testing.TB
	failure string
}

func (r *recorder) Fatal(args ...any)                 { r.failure = fmt.Sprint(args...) }
func (r *recorder) Fatalf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }

func TestAWaitFailsAtItsTimeoutAndSaysWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, began := &recorder{TB: t}, time.Now()
		Within(time.Minute).Until(r, "it rains", func() bool { return false })
		if r.failure != "timed out waiting until it rains" || time.Since(began) != time.Minute {
			t.Errorf("after %v: %q", time.Since(began), r.failure)
		}
		NoError(r, func() error { return errors.New("it is dry") })
		if !strings.Contains(r.failure, "it is dry") {
			t.Errorf("the failure is %q", r.failure)
		}
	})
}

func TestEveryLimitsThePauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, checks := time.Now(), 0
		Within(time.Minute).Every(time.Millisecond).Until(t, "it has checked often", func() bool {
			checks++
			return checks > 1000
		})
		if waited := time.Since(began); waited != time.Second {
			t.Errorf("1,000 pauses took %v", waited)
		}
	})
}
