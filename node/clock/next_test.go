package clock

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestPeriodsMeetWheneverTheyBegan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, slow := time.Now(), Next(200*time.Millisecond)
		time.Sleep(37 * time.Millisecond)
		<-Next(100 * time.Millisecond)
		if a, b := <-Next(100*time.Millisecond), <-slow; !a.Equal(b) || a.Sub(began) != 200*time.Millisecond {
			t.Errorf("after %v and %v; want both after 200 ms", a.Sub(began), b.Sub(began))
		}
	})
}
