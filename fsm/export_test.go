package fsm

import "github.com/carillon-scheduler/carillon/fsm/rows"

// PlayRandomLog applies a random log at MaxLevel, and calls fn with the rows and the time after each entry. It is for
// tests in package fsm_test, which can import packages that import this one.
func PlayRandomLog(seed uint64, entries int, fn func(r rows.Reader, nowMS int64)) {
	s := newMemState()
	m := Open(1, s)
	for i, e := range recordLog(seed, entries).log {
		m.Apply(s, uint64(i+1), e)
		fn(s, m.Meta().ClockMs)
	}
}

// Seeds is seeds, for package fsm_test.
var Seeds = seeds
