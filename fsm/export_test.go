package fsm

import "testing"

// PlayRandomLog applies a random log at JobFeaturesLevel, and calls fn with the rows and the time after each entry. It is for
// tests in package fsm_test, which can import packages that import this one.
func PlayRandomLog(t *testing.T, seed uint64, entries int, fn func(r Reader, nowMS int64)) {
	s := newMemState()
	m := Open(1, s)
	for i, e := range newRestorable(t, seed, entries).log {
		m.Apply(s, uint64(i+1), e)
		fn(s, m.Meta().ClockMs)
	}
}
