package admission

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
)

// watched is a running limiter and its alarms.
type watched struct {
	*RateLimiter
	t      *testing.T
	alarms *alarm.Board
}

func watch(t *testing.T, test func(watched)) {
	synctest.Test(t, func(t *testing.T) {
		w := watched{newLimiter(t, RateLimits{}), t, alarm.NewBoard(slog.New(slog.DiscardHandler), func() int64 { return 0 })}
		go func() {
			if err := w.Run(t.Context(), w.alarms); err != nil {
				t.Error(err)
			}
		}()
		synctest.Wait()
		test(w)
	})
}

func (w watched) observe(c access.Caller, incident access.Incident, n int) {
	for range n {
		w.Observe(c, incident)
	}
}

// expect checks the alarms after some time has passed.
func (w watched) expect(after time.Duration, want ...string) {
	w.t.Helper()
	time.Sleep(after)
	synctest.Wait()
	var got []string
	for _, a := range w.alarms.List() {
		got = append(got, a.Name+": "+a.Message)
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("got alarms %q, want %q", got, want)
	}
}

func TestBurstOfDenialsRaisesAnAlarmThatEndsByItself(t *testing.T) {
	watch(t, func(w watched) {
		const want = `denials: denied calls in the last minute: 100 from identity "token:alice"`
		w.observe(alice, access.Denied, 99)
		w.observe(bob, access.Denied, 99)
		w.expect(burstInterval)
		w.observe(access.Caller{Identity: alice.Identity, Address: bob.Address}, access.Denied, 1)
		w.expect(0, want)
		w.expect(49*time.Second, want)
		w.expect(time.Second)
		if got := w.Incidents(access.Denied); got != 199 {
			t.Errorf("counted %d denials, want 199", got)
		}
	})
}

func TestAnonymousBurstsAreNamedByAddressLargestFirst(t *testing.T) {
	watch(t, func(w watched) {
		w.observe(anonymous("192.0.2.1"), access.Unauthenticated, 100)
		for i := range 200 {
			w.Observe(anonymous(fmt.Sprintf("2001:db8::%x", i)), access.Unauthenticated)
		}
		w.expect(burstInterval, "denials: denied calls in the last minute: 200 from address 2001:db8::/64, 100 from address 192.0.2.1")
	})
}

func TestBurstOfNotFoundRaisesAnAlarmThatEndsByItself(t *testing.T) {
	watch(t, func(w watched) {
		w.observe(alice, access.NotFound, 999)
		w.expect(burstInterval)
		w.observe(alice, access.NotFound, 1)
		w.expect(0, `not-found: not-found responses in the last minute: 1000 from identity "token:alice"`)
		w.expect(time.Minute)
	})
}

func TestSteadyMissesAndReportModeRaiseNoAlarm(t *testing.T) {
	watch(t, func(w watched) {
		for range 300 {
			w.observe(alice, access.NotFound, 15)
			w.observe(alice, access.Denied, 1)
			w.observe(bob, access.WouldDeny, 100)
			w.expect(time.Second)
		}
	})
}

func TestFloodOfCallersIsCountedTogether(t *testing.T) {
	watch(t, func(w watched) {
		tracked := func() int {
			w.denials.mu.Lock()
			defer w.denials.mu.Unlock()
			return len(w.denials.callers)
		}
		for i := range maxCallers + 100 {
			w.Observe(anonymous(fmt.Sprintf("2001:db8:%x::1", i)), access.Unauthenticated)
		}
		w.expect(0, "denials: denied calls in the last minute: 100 from other callers")
		if got := tracked(); got != maxCallers+1 {
			t.Errorf("%d callers are tracked", got)
		}
		w.expect(time.Minute)
		if got := tracked(); got != 0 {
			t.Errorf("%d callers are still tracked", got)
		}
	})
}

func TestAlarmQuotesAndAbbreviatesAnIdentity(t *testing.T) {
	watch(t, func(w watched) {
		w.observe(access.Caller{Identity: "\x1b" + strings.Repeat("a", 5000)}, access.Denied, 100)
		w.expect(0, `denials: denied calls in the last minute: 100 from identity "\x1b`+strings.Repeat("a", 127)+`"`)
	})
}
