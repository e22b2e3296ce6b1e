package clock

import "time"

// Next returns a channel that delivers at the next multiple of period, which must be positive. A node's frequent periodic
// tasks use it so that they wake up together (timer coalescing), because wake-ups account for most of an idle node's CPU
// time. A step of the wall clock shortens at most one wait and never lengthens one.
func Next(period time.Duration) <-chan time.Time { return time.After(Until(period)) }

// Until returns the time until the next multiple of period.
func Until(period time.Duration) time.Duration {
	now := time.Now()
	return now.Truncate(period).Add(period).Sub(now)
}
