package transport

import (
	"testing"
	"time"
)

// A client goes back to its first endpoint after a while, and stays away for longer each time that this was in vain.
func TestEndpointsReturnToTheFirst(t *testing.T) {
	e, err := ParseEndpoints("a:1,b:1,c:1", "http")
	if err != nil {
		t.Fatal(err)
	}
	// The first one answers every look.
	usedAt := func(now time.Time) uint32 {
		if e.ProbeIsDue(now) {
			e.goBack(now)
		}
		return e.Current()
	}
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	for n, away := range []time.Duration{MinProbeDelay, 2 * MinProbeDelay, 4 * MinProbeDelay, 8 * MinProbeDelay, maxProbeDelay, maxProbeDelay} {
		e.Leave(0, now)
		e.Leave(0, now) // another call that had used it
		if at := usedAt(now.Add(away - 1)); at != 1 {
			t.Errorf("%d: just before the return it uses %d", n, at)
		}
		e.Leave(1, now.Add(away-1))
		if at := usedAt(now.Add(away - 1)); at != 2 {
			t.Errorf("%d: after the second one it uses %d", n, at)
		}
		if now = now.Add(away); usedAt(now) != 0 {
			t.Errorf("%d: it does not return after %s", n, away)
		}
	}
	now = now.Add(maxProbeDelay + 1)
	e.Leave(0, now)
	if usedAt(now.Add(MinProbeDelay)) != 0 {
		t.Error("a long stay does not count as a return that worked")
	}
}

func TestOneEndpointStays(t *testing.T) {
	e, err := ParseEndpoints("a:1", "http")
	if err != nil {
		t.Fatal(err)
	}
	e.Leave(0, time.Now())
	if e.Current() != 0 || e.ProbeIsDue(time.Now().Add(maxProbeDelay)) {
		t.Error("there is no other")
	}
}
