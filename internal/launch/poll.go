package launch

import (
	"context"
	"fmt"
	"time"
)

// Poll calls try until it succeeds. If ctx ends or the timeout passes first, it returns the last error with the reason. The pauses
// grow up to maxPause, so that long waits use little CPU.
func Poll(ctx context.Context, timeout, maxPause time.Duration, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for began := time.Now(); ; {
		err := try(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", err, context.Cause(ctx))
		case <-time.After(min(10*time.Millisecond+time.Since(began)/4, maxPause)):
		}
	}
}
