//go:build unix

package command

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

func TestAttemptTimeoutStopsAProgram(t *testing.T) {
	r, log := shell(t, "while :; do sleep 0.01; done", nil)
	ctx, cancel := context.WithTimeoutCause(t.Context(), 50*time.Millisecond, client.ErrAttemptTimeout)
	defer cancel()
	_, err := r.Handle(ctx, &client.Execution{})
	if !errors.Is(err, client.ErrAttemptTimeout) || !strings.HasPrefix(err.Error(), "attempt timed out: signal: terminated") {
		t.Errorf("error %v", err)
	}
	if !strings.Contains(log.String(), "program failed") {
		t.Errorf("log %s", log)
	}
}

func TestProgramIsGivenItsAttemptDeadline(t *testing.T) {
	received := time.Date(2027, 1, 5, 9, 0, 0, 0, time.UTC)
	for timeout, want := range map[time.Duration]string{0: "unset", time.Minute: "2027-01-05T09:01:00Z"} {
		got, err := run(t, `printf %s "${CARILLON_ATTEMPT_DEADLINE-unset}"`, &client.Execution{ReceivedTime: received, AttemptTimeout: timeout}, nil)
		if err != nil || string(got) != want {
			t.Errorf("timeout %s: %q, %v", timeout, got, err)
		}
	}
}
