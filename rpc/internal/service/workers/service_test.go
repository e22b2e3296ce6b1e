package workers

import (
	"testing"
	"testing/synctest"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

type stoppedClock int64

func (c stoppedClock) NowMS() int64 { return int64(c) }

func TestAClaimHasWaitedUntilItsOldestLeaseWasGranted(t *testing.T) {
	const now = 1_000_000
	for _, test := range []struct {
		name          string
		elapsed, want time.Duration
		agesMS        []int64
	}{
		{"work was ready", 99 * time.Millisecond, 0, []int64{0}},
		{"a long poll", 20 * time.Second, 19_900 * time.Millisecond, []int64{3}},
		{"a slow leader", 20 * time.Second, 12 * time.Second, []int64{0, 8000}},
		{"a lease of an earlier try", time.Second, 0, []int64{5000}},
		{"a leader whose clock is ahead", time.Second, time.Second, []int64{-400}},
		{"no lease", time.Minute, 0, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, c := &Service{Clock: stoppedClock(now)}, &claim{received: time.Now().Add(-test.elapsed)}
			for _, age := range test.agesMS {
				c.granted = append(c.granted, &storagev1.Execution{LeasedMs: now - age})
			}
			if got := s.waited(c); got.AsDuration() != test.want || (got == nil) != (test.want == 0) {
				t.Errorf("%s: got %v, want %s", test.name, got, test.want)
			}
		})
	}
}

func TestAnUndeliveredClaimKeepsTheLeasesThatMayStartOnlyOnce(t *testing.T) {
	attempts := func(n uint32) *storagev1.RetryPolicy { return &storagev1.RetryPolicy{MaxAttempts: n} }
	for name, test := range map[string]struct {
		template   *storagev1.Template
		isReleased bool
	}{
		"two attempts":                     {&storagev1.Template{SafeDefaults: true, Retry: attempts(2)}, true},
		"one attempt":                      {&storagev1.Template{SafeDefaults: true, Retry: attempts(1)}, false},
		"one attempt, with older defaults": {&storagev1.Template{Retry: attempts(1)}, true},
		"at most once":                     {&storagev1.Template{AtMostOnce: true}, false},
	} {
		if got := len(repeatable([]*storagev1.Execution{{Template: test.template}})) == 1; got != test.isReleased {
			t.Errorf("%s: the lease is released: %t, want %t", name, got, test.isReleased)
		}
	}
}
