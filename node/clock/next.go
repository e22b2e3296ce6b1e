package clock

import "time"

// Next returns a channel that delivers at the next multiple of period, which is positive. What a node does most often waits
// by it, and so shares the same few wake-ups (timer coalescing): they are most of what an idle node costs. A step of the
// wall clock shortens one wait at most, and lengthens none.
func Next(period time.Duration) <-chan time.Time { return time.After(Until(period)) }

// Until is how long it is to the next multiple of period.
func Until(period time.Duration) time.Duration {
	now := time.Now()
	return now.Truncate(period).Add(period).Sub(now)
}
