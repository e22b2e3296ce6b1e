package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
)

func TestAnUnconfirmedCheckpointDelaysTheOutcomeForALimitedTime(t *testing.T) {
	for _, tc := range []struct {
		outcome      error
		lease, delay time.Duration
	}{
		{nil, 3 * time.Second, 875 * time.Millisecond}, // one heartbeat's timeout
		{nil, time.Hour, time.Second},
		{errors.New("no"), 3 * time.Second, 30 * time.Second},
		{client.SnoozeFor(time.Hour), 3 * time.Minute, time.Minute},
	} {
		in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
			create(t, c, client.Job{Lease: tc.lease})
			s.After(func(ctx context.Context, call faulty.Call) error {
				if call.Method == "Heartbeat" {
					<-ctx.Done()
				}
				return ctx.Err()
			})
			defer work(t, c, client.WorkerConfig{}, func(_ context.Context, e *client.Execution) ([]byte, error) {
				return nil, errors.Join(e.SetProgress([]byte("last")), tc.outcome)
			})()
			time.Sleep(tc.delay - 50*time.Millisecond)
			before := s.Calls("Complete")
			time.Sleep(100 * time.Millisecond)
			if after := s.Calls("Complete"); before != 0 || after != 1 {
				t.Errorf("outcome %v: %d completions just before %s and %d just after", tc.outcome, before, tc.delay, after)
			}
		})
	}
}
