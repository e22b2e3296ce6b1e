package maintenance

import (
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/node/control"
)

func TestASecuredClusterCanRollBackToAReleaseThatAuthenticates(t *testing.T) {
	const newest = control.AccessLevel + 1
	for _, c := range []struct {
		secured   bool
		supported time.Duration
		want      uint32
	}{
		{false, time.Minute, 0},
		{true, time.Minute, control.AccessLevel},
		{false, time.Hour, newest},
		{true, time.Hour, newest},
	} {
		lv := &Levels{After: time.Hour, Irreversible: func() bool { return c.secured }}
		if got := lv.target(newest, c.supported); got != c.want {
			t.Errorf("%+v: got level %d", c, got)
		}
	}
}
