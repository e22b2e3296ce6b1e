//go:build unix

package stopping

import (
	"context"
	"os/exec"
	"testing"
	"testing/synctest"
	"time"
)

func TestShutdownExplainsAFailureRightAfterItOrByAStopSignal(t *testing.T) {
	const never = time.Hour
	for _, test := range []struct {
		script string
		// shutdown is when the worker begins to stop, relative to the program's exit.
		shutdown time.Duration
		want     bool
	}{
		{"kill $$", -time.Minute, true},
		{"kill $$", skew - 1, true},
		{"kill $$", never, false},
		{"exit 130", -time.Minute, true},
		{"kill -9 $$", -time.Minute, false},
		{"exit 1", 1 - skew, true},
		{"exit 1", -skew, false},
		{"exit 1", latency - 1, true},
		{"exit 1", never, false},
	} {
		cmd := exec.Command("sh", "-c", test.script)
		if cmd.Run() == nil {
			t.Fatalf("%s succeeded", test.script)
		}
		synctest.Test(t, func(t *testing.T) {
			running, stop := context.WithCancel(t.Context())
			defer stop()
			ctx := Watch(t.Context(), running)
			defer time.AfterFunc(max(test.shutdown, 0), stop).Stop()
			time.Sleep(-test.shutdown)
			if got := Ended(ctx, cmd.ProcessState); got != test.want {
				t.Errorf("%s with a shutdown after %s: %t", test.script, test.shutdown, got)
			}
		})
	}
}
