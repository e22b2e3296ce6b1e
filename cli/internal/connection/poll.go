package connection

import (
	"context"
	"fmt"
	"time"
)

// This file has the intervals and errors of commands that wait for something to finish.

const (
	// PollTimeout is the default timeout of long-running commands. Rebuilding large replicas takes minutes.
	PollTimeout = 30 * time.Minute
	// PollInterval is the interval at which long-running commands poll for progress.
	PollInterval = 500 * time.Millisecond
)

// NotDone returns the error for an operation that is still running on the server when --timeout expires.
func NotDone(what, message string) error {
	return fmt.Errorf("%s did not finish within --timeout and continues in the background: %s", what, message)
}

// Sleep waits for d, or returns the error of ctx if that ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
