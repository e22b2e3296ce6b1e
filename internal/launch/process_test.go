//go:build unix

package launch

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// startShell runs a script, and returns when it has printed "up".
func startShell(t *testing.T, script string) *Process {
	p, err := Start(exec.Command("sh", "-c", script))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Kill() })
	wantError(t, p.Await(t.Context(), time.Minute, func(context.Context) error {
		if !strings.Contains(p.Log.String(), "up") {
			return errors.New("not up")
		}
		return nil
	}), "")
	return p
}

func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestAwaitReportsAnExitOrTheLastError(t *testing.T) {
	never := func(context.Context) error { return errors.New("not ready") }
	p := startShell(t, "echo up >&2; exit 3")
	wantError(t, p.Explain(p.Await(t.Context(), time.Hour, never)), "the process exited: exit status 3; its last output:\nup")
	wantError(t, p.Kill(), os.ErrProcessDone.Error())
	p = startShell(t, "echo up; exec sleep 600")
	wantError(t, p.Await(t.Context(), time.Millisecond, never), "not ready: context deadline exceeded")
}

func TestStopReportsAnUncleanExit(t *testing.T) {
	wantError(t, startShell(t, "trap 'exit 0' TERM; echo up; while :; do sleep 0.01; done").Stop(time.Minute), "")
	wantError(t, startShell(t, "echo up; exec sleep 600").Stop(time.Minute), "signal: terminated")
	p := startShell(t, "trap '' TERM; echo up; exec sleep 600")
	wantError(t, p.Stop(time.Millisecond), "still running after 1ms")
	if !p.HasExited() {
		t.Error("a process that ignores SIGTERM was not killed")
	}
}

func TestLogIsBoundedAndKeepsTheEnd(t *testing.T) {
	var log Log
	for _, letter := range "abcdefgh" {
		_, _ = log.Write([]byte(strings.Repeat(string(letter), logBytes)))
	}
	if text := log.String(); len(text) > 3*logBytes || log.Tail(logBytes+1) != "g"+strings.Repeat("h", logBytes) {
		t.Errorf("the log has %d bytes, and ends with %q", len(text), log.Tail(10))
	}
}
