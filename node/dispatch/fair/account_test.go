package fair

import (
	"fmt"
	"testing"
)

// Ever new fairness keys with one execution each: they are not remembered for ever, and a key that stays is not behind them for ever.
func TestThoseWhoCameOnceAreForgotten(t *testing.T) {
	var tenant Account
	stays := tenant.Child("stays", 1)
	stays.enter()
	stays.Charge()
	for i := range 10_000 {
		key := tenant.Child(fmt.Sprint(i), 1)
		key.enter()
		key.Charge()
		key.leave()
		key.Unref()
	}
	if n := len(tenant.children); n > 4*pruneFrom || stays.pass > tenant.served {
		t.Errorf("%d are remembered; the one that stays is at %d, newcomers at %d", n, stays.pass, tenant.served)
	}
}

func TestCatchingUpOnMissedPicksIsBounded(t *testing.T) {
	class := &Account{span: new(uint64(1))}
	light, heavy := class.Child("light", 1), class.Child("heavy", MaxWeight)
	for range 20 {
		light.Charge()
	}
	if heavy.Charge(); heavy.Missed() != maxMissed-1 {
		t.Errorf("it is to make up for %d turns", heavy.Missed())
	}
}
