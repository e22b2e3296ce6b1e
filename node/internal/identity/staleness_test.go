package identity

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/alarm"
)

func TestUnconfirmedRecordsRaiseAnAlarmAndExpireAtTheLimit(t *testing.T) {
	for _, limit := range []time.Duration{0, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1)
			c.configs[0].HasAdminToken, c.configs[0].MaxStaleness = true, limit
			s := c.start(t)[0]
			createToken(t, s, newToken("ci"))
			expectAfter := func(d time.Duration, isAlarmed, isExpired bool) {
				t.Helper()
				time.Sleep(d)
				synctest.Wait()
				m := &Monitor{Store: s, Alarms: alarm.NewBoard(quiet, func() int64 { return 0 })}
				m.updateAlarms(time.Now())
				p, err := (&Authenticator{Store: s, Admin: &AdminToken{}}).Authenticate(withBearer("secret-of-ci"))
				if must(t, err); (len(m.Alarms.List()) > 0) != isAlarmed || (p.Unconfirmed != nil) != isExpired {
					t.Errorf("with the limit %v: alarms %v, unconfirmed: %v", limit, m.Alarms.List(), p.Unconfirmed)
				}
			}
			expectAfter(2*time.Minute, false, false)
			c.SetUnavailable(true)
			expectAfter(staleAlarmAfter, false, false)
			expectAfter(time.Minute-staleAlarmAfter, true, false)
			expectAfter(time.Millisecond, true, limit > 0)

			s, err := OpenCopy(c.configs[0], s.current.Load().records.Values) // a restart
			must(t, err)
			runUntilCleanup(t, s.Run)
			expectAfter(0, limit > 0, limit > 0)
			c.SetUnavailable(false)
			expectAfter(pollEvery, false, false)
		})
	}
}
