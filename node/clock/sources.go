package clock

import "time"

// Sources are the two clocks a guard compares.
type Sources interface {
	// Wall returns the operating system's time of day in Unix nanoseconds. It may jump.
	Wall() int64
	// Boot returns the nanoseconds elapsed since an arbitrary instant, including system sleep. It never jumps.
	Boot() int64
}

// SystemSources returns this machine's clocks.
func SystemSources() Sources {
	if stepFile != "" {
		return stepped{systemSources()}
	}
	return systemSources()
}

// monotonic uses Go's monotonic clock on systems without a boot clock. It may not count system sleep, which then looks
// like a forward step: firing is suspended until the guard accepts the new time.
type monotonic struct{ start time.Time }

func newMonotonic() monotonic { return monotonic{start: time.Now()} }

func (monotonic) Wall() int64 { return time.Now().UnixNano() }

func (m monotonic) Boot() int64 { return int64(time.Since(m.start)) }
