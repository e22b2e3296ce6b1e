package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// Timeouts for a child server to start listening and to shut down.
const (
	childStart = 30 * time.Second
	childStop  = 5 * time.Second
)

// anyLoopbackPort is the listen address that picks a free port.
const anyLoopbackPort = "127.0.0.1:0"

// child is a server that runs as a subprocess of this binary.
type child struct {
	cmd     *exec.Cmd
	address string
	log     tail
	// exited is closed when the process has exited. ended holds the result of Wait and may be read only after that.
	exited chan struct{}
	ended  error
	reaper sync.WaitGroup
}

// startChild starts a server with the data directory dir and waits until it listens at the address listen. On failure it
// leaves no process behind.
func startChild(ctx context.Context, dir, listen string) (*child, error) {
	binary, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("start server: %w", err)
	}
	s := &child{
		cmd:    exec.Command(binary, "serve", "--data", dir, "--listen", listen, "--log-level", "warn"),
		exited: make(chan struct{}),
	}
	s.cmd.Env = withoutSettings(os.Environ()) // those are meant for a real node, whose cluster this server must not join
	s.cmd.Stdout, s.cmd.Stderr = &s.log, &s.log
	s.cmd.SysProcAttr = ownGroup()
	if err := s.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start server: %w", err)
	}
	s.reaper.Go(func() {
		s.ended = s.cmd.Wait()
		close(s.exited)
	})
	if err := s.listening(ctx, filepath.Join(dir, "address")); err != nil {
		return nil, errors.Join(fmt.Errorf("start server: %w: %s", err, s.logTail()), s.stop())
	}
	return s, nil
}

// listening waits until the server has written its listening address to file.
func (s *child) listening(ctx context.Context, file string) error {
	ctx, cancel := context.WithTimeout(ctx, childStart)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		body, err := os.ReadFile(file)
		if s.address = strings.TrimSpace(string(body)); err == nil && s.address != "" {
			return nil
		}
		select {
		case <-tick.C:
		case <-s.exited:
			return fmt.Errorf("the process exited: %w", s.ended)
		case <-ctx.Done():
			return fmt.Errorf("the process is not listening: %w", ctx.Err())
		}
	}
}

// stop terminates the process, kills it after childStop, and waits for it to exit.
func (s *child) stop() error {
	defer s.reaper.Wait()
	if err := terminate(s.cmd.Process); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop server: %w", err)
	}
	timer := time.NewTimer(childStop)
	defer timer.Stop()
	select {
	case <-s.exited:
		return nil
	case <-timer.C:
	}
	if err := s.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill server: %w", err)
	}
	<-s.exited
	return nil
}

func (s *child) consoleURL() string { return "http://" + s.address + "/console/" }

func (s *child) logTail() string { return s.log.String() }
