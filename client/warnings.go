package client

import (
	"log/slog"
	"sync"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Warning says that a call succeeded but may not do what its caller expects.
type Warning struct {
	// Code is a stable name, such as "job_finished". docs/reference/api.md lists them.
	Code string
	// Message says what happened, and what to do about it.
	Message string
}

// WithWarningHandler calls handle for every warning from the server. By default warnings
// are logged, each code at most once a minute. handle may be called concurrently and
// must not block.
func WithWarningHandler(handle func(Warning)) Option {
	return func(o *options) { o.onWarning = &handle }
}

// report passes the server's warnings to the handler or the log.
func (c *Client) report(warnings []*carillonv1.Warning) {
	for _, w := range warnings {
		if handle := c.options.onWarning; handle != nil && *handle != nil {
			(*handle)(Warning{Code: w.GetCode(), Message: w.GetMessage()})
		} else {
			c.warnings.log(w)
		}
	}
}

const (
	// warningInterval is how long a code is not logged again.
	warningInterval = time.Minute
	// maxWarningCodes bounds the codes that a warningLog remembers.
	maxWarningCodes = 100
)

// warningLog logs warnings without flooding the log of a busy producer. It is safe for
// concurrent use.
type warningLog struct {
	logger *slog.Logger

	mu     sync.Mutex
	logged map[string]time.Time
}

func (l *warningLog) log(w *carillonv1.Warning) {
	l.mu.Lock()
	last, seen := l.logged[w.GetCode()]
	isDue := !seen || time.Since(last) >= warningInterval
	if isDue {
		if l.logged == nil || len(l.logged) >= maxWarningCodes {
			l.logged = map[string]time.Time{}
		}
		l.logged[w.GetCode()] = time.Now()
	}
	l.mu.Unlock()
	if isDue {
		l.logger.Warn("server warning", "code", w.GetCode(), "message", w.GetMessage())
	}
}
