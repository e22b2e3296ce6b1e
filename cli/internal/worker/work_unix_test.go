//go:build unix

package worker

import (
	"log/slog"
	"os/signal"
	"syscall"
	"testing"
)

func TestWorkUnderNohupIgnoresAHangup(t *testing.T) {
	signal.Ignore(syscall.SIGHUP)
	defer func() { // signal.Reset would leave it ignored
		_, stop := signal.NotifyContext(t.Context(), syscall.SIGHUP)
		stop()
	}()
	_, _, release := untilSignals(t.Context(), slog.New(slog.DiscardHandler))
	defer release()
	if !signal.Ignored(syscall.SIGHUP) {
		t.Error("the worker listens for it")
	}
}
