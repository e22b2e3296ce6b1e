package serve

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/launch"
)

// This file runs servers as subprocesses of this binary, for the demo and the local cluster. Stop waits for a Child's process and
// goroutine.

// Timeouts for a child server to start listening and to shut down.
const (
	childStart = 30 * time.Second
	childStop  = 5 * time.Second
)

// Child is a server that runs as a subprocess of this binary.
type Child struct{ launch.Server }

// StartChild starts a server with the data directory dir and waits until it listens at the address listen. On failure it
// leaves no process behind.
func StartChild(ctx context.Context, dir, listen string) (*Child, error) {
	binary, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("start server: %w", err)
	}
	s := &Child{launch.Server{Binary: binary, Dir: dir, Addr: listen, Args: []string{"--log-level", "warn"}}}
	err = s.Start(func(cmd *exec.Cmd) {
		cmd.Env = WithoutSettings(os.Environ()) // those are meant for a real node, whose cluster this server must not join
		cmd.SysProcAttr = OwnGroup()
	})
	if err != nil {
		return nil, fmt.Errorf("start server: %w", err)
	}
	if err := s.AwaitAddress(ctx, childStart); err != nil {
		return nil, errors.Join(fmt.Errorf("start server: %w: %s", err, s.LogTail()), s.Stop())
	}
	return s, nil
}

// Stop terminates the process, kills it after childStop, and waits for it to exit. Its exit status is ignored.
func (s *Child) Stop() error {
	if err := s.Process.Stop(childStop); err != nil && !s.HasExited() {
		return fmt.Errorf("stop server: %w", err)
	}
	return nil
}

// ConsoleURL returns the address of the server's web console.
func (s *Child) ConsoleURL() string { return "http://" + s.Addr + "/console/" }

// LogTail returns the end of the server's output.
func (s *Child) LogTail() string { return strings.TrimSpace(s.Log.Tail(4 << 10)) }
