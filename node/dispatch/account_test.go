package dispatch

import (
	"fmt"
	"testing"
)

// Ever new fairness keys with one execution each: they are not remembered for ever, and a key that stays is not behind them for ever.
func TestThoseWhoCameOnceAreForgotten(t *testing.T) {
	var tenant account
	stays := tenant.child("stays", 1)
	stays.enter()
	stays.charge()
	for i := range 10_000 {
		key := tenant.child(fmt.Sprint(i), 1)
		key.enter()
		key.charge()
		key.leave()
		key.unref()
	}
	if n := len(tenant.children); n > 4*pruneFrom || stays.pass > tenant.served {
		t.Errorf("%d are remembered; the one that stays is at %d, newcomers at %d", n, stays.pass, tenant.served)
	}
}

func TestCatchingUpOnMissedPicksIsBounded(t *testing.T) {
	class := &account{}
	light, heavy := class.child("light", 1), class.child("heavy", maxWeight)
	for range 20 {
		light.charge()
	}
	if heavy.charge(); heavy.missed() != maxMissed-1 {
		t.Errorf("it is to make up for %d turns", heavy.missed())
	}
}
