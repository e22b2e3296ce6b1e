package datadir

import (
	"math/rand/v2"
	"testing"
	"time"
)

const gib = 1 << 30

var start = time.Date(2026, 3, 1, 0, 17, 23, 0, time.UTC)

// curve returns the GiB that are free above the reserve at a time after the start.
type curve func(time.Duration) float64

// sawtooth returns the GiB in use at d, if perHour GiB are written and all are freed at the end of each period.
func sawtooth(d, period time.Duration, perHour float64) float64 {
	return (d % period).Hours() * perHour
}

// replay samples a curve every five seconds with a reserve of 5 GiB, and passes each forecast to check.
func replay(c curve, length time.Duration, check func(at, left time.Duration, ok bool)) {
	const reserve = 5 * gib
	var tr trend
	for at := time.Duration(0); at <= length; at += 5 * time.Second {
		tr.add(start.Add(at), uint64(reserve+c(at)*gib))
		left, ok := tr.forecast(reserve)
		check(at, left, ok)
	}
}

func TestNothingIsForecastWhileTheTroughsStayAboveTheReserve(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for name, c := range map[string]curve{
		"constant": func(time.Duration) float64 { return 0.1 },
		"growing":  func(d time.Duration) float64 { return 1 + d.Hours() },
		"noise":    func(time.Duration) float64 { return 2 + 4*random.Float64() },
		"frequent compactions just above the reserve": func(d time.Duration) float64 { return 4.5 - sawtooth(d, 4*time.Minute, 60) },
		"long compactions": func(d time.Duration) float64 { return 15 - sawtooth(d, 20*time.Minute, 10) },
		// A line through any one tooth reaches the reserve within three hours.
		"hourly expiry": func(d time.Duration) float64 { return 45 - sawtooth(d, time.Hour, 15) },
		"hourly expiry and compactions": func(d time.Duration) float64 {
			return 45 - sawtooth(d, time.Hour, 15) - sawtooth(d, 7*time.Minute, 20)
		},
		"daily expiry with 13 hours to spare": func(d time.Duration) float64 { return 37*15 - sawtooth(d, 24*time.Hour, 15) },
		"one large step": func(d time.Duration) float64 {
			if d > 5*time.Hour {
				return 10 - d.Hours()/100
			}
			return 200 - d.Hours()/100
		},
		"a decline that takes weeks": func(d time.Duration) float64 { return 500 - d.Hours() },
	} {
		t.Run(name, func(t *testing.T) {
			replay(c, 50*time.Hour, func(at, left time.Duration, ok bool) {
				if ok {
					t.Fatalf("after %v the reserve is forecast in %v", at, left)
				}
			})
		})
	}
}

func TestADeclineIsForecastUntilItReachesTheReserve(t *testing.T) {
	for name, c := range map[string]struct {
		curve curve
		// The curve reaches the reserve at end. There is no forecast before quiet, and always one after warned. It then
		// names a time between early before and late after the end.
		quiet, warned, end, early, late time.Duration
	}{
		"steady": {
			curve: func(d time.Duration) float64 { return 300 - 15*d.Hours() },
			quiet: 8 * time.Hour, warned: 8*time.Hour + 2*time.Minute, end: 20 * time.Hour, late: 2 * time.Minute,
		},
		"a burst after the start": {
			curve: func(d time.Duration) float64 { return 40 - d.Minutes() },
			quiet: 15 * time.Minute, warned: 15 * time.Minute, end: 40 * time.Minute, late: 2 * time.Minute,
		},
		"a burst after a quiet day": {
			curve: func(d time.Duration) float64 { return 40 - max(d-24*time.Hour, 0).Minutes() },
			quiet: 24 * time.Hour, warned: 24*time.Hour + 15*time.Minute, end: 24*time.Hour + 40*time.Minute, late: 2 * time.Minute,
		},
		// The short scale does not expect the next expiry, so it is early once less than one tooth is left.
		"hidden under hourly expiry": {
			curve: func(d time.Duration) float64 { return 115 - 5*d.Hours() - sawtooth(d, time.Hour, 15) },
			quiet: 7 * time.Hour, warned: 9*time.Hour + time.Minute, end: 20 * time.Hour, early: 3 * time.Hour, late: 61 * time.Minute,
		},
	} {
		t.Run(name, func(t *testing.T) {
			replay(c.curve, c.end, func(at, left time.Duration, ok bool) {
				switch {
				case ok && at < c.quiet, !ok && at >= c.warned:
					t.Fatalf("after %v: forecast %v in %v", at, ok, left)
				case at >= c.warned && (at+left < c.end-c.early || at+left > c.end+c.late):
					t.Fatalf("after %v the reserve is forecast in %v, but it is reached in %v", at, left, c.end-at)
				}
			})
		})
	}
}

func TestFreeingSpaceEndsTheForecastWithinAMinute(t *testing.T) {
	const enlarged = 4 * time.Hour
	replay(func(d time.Duration) float64 {
		if d >= enlarged {
			return 1000 - 10*d.Hours()
		}
		return 45 - 10*d.Hours()
	}, 10*time.Hour, func(at, left time.Duration, ok bool) {
		if at == enlarged && !ok || at >= enlarged+time.Minute && ok {
			t.Fatalf("after %v: forecast %v in %v", at, ok, left)
		}
	})
}

func TestTheHistoryIsBoundedAndRestartsAfterALongGap(t *testing.T) {
	var tr trend
	now, free := start, uint64(1000*gib)
	decline := func(step time.Duration) bool {
		now, free = now.Add(step), free-2*gib
		tr.add(now, free)
		_, ok := tr.forecast(0)
		return ok
	}
	for range 2 * keptMinutes {
		decline(time.Minute)
	}
	if len(tr.minutes) != keptMinutes {
		t.Errorf("%d minutes are kept", len(tr.minutes))
	}
	if !decline(maxGap) {
		t.Error("a short gap ended the forecast")
	}
	if decline(time.Hour) {
		t.Error("the forecast survived an hour without samples")
	}
}
