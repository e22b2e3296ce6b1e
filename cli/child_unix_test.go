//go:build unix

package cli

import (
	"syscall"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/serve"
	"github.com/carillon-scheduler/carillon/internal/launch"
)

// A Ctrl-C at the demo's terminal must not end its server while the worker still gives back what it holds.
func TestTheTerminalsSignalsDoNotReachAChild(t *testing.T) {
	server, err := serve.StartChild(t.Context(), t.TempDir(), launch.AnyPort)
	if err != nil {
		t.Fatal(err)
	}
	group, err := syscall.Getpgid(server.Cmd.Process.Pid)
	if err != nil || group == syscall.Getpgrp() {
		t.Errorf("the server is in group %d, the program in %d (%v)", group, syscall.Getpgrp(), err)
	}
	if err := server.Stop(); err != nil {
		t.Error(err)
	}
}
