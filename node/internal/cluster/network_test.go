package cluster

import "testing"

// A node that does not serve yet does not offer its clock for comparison.
func TestAStartingNodeVouchesForNoClock(t *testing.T) {
	if h := new(Network).health(); h.ClockOK || h.WallMS == 0 {
		t.Errorf("%+v", h)
	}
}
