package peer

import (
	"log/slog"
	"sync"
	"time"
)

// warnLimiter rate-limits warnings that remote hosts can cause, so that they cannot flood the log. It is safe for
// concurrent use.
type warnLimiter struct {
	logger     *slog.Logger
	mu         sync.Mutex
	last       time.Time
	suppressed int
}

// warn logs a warning, or only counts it if another was logged within warningInterval.
func (c *warnLimiter) warn(message string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if !c.last.IsZero() && now.Sub(c.last) < warningInterval {
		c.suppressed++
		return
	}
	if c.suppressed > 0 {
		args = append(args, "others_not_logged", c.suppressed)
	}
	c.last, c.suppressed = now, 0
	c.logger.Warn(message, args...)
}
