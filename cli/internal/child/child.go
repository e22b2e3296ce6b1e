// Package child runs servers as subprocesses of this binary, for the demo and the local cluster. Stop waits for a Server's process
// and goroutine.
package child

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

	"github.com/carillon-scheduler/carillon/cli/internal/serve"
)

// Timeouts for a child server to start listening and to shut down.
const (
	childStart = 30 * time.Second
	childStop  = 5 * time.Second
)

// AnyLoopbackPort is the listen address that picks a free port.
const AnyLoopbackPort = "127.0.0.1:0"

// Server is a server that runs as a subprocess of this binary.
type Server struct {
	Cmd     *exec.Cmd
	Address string
	log     tail
	// Exited is closed when the process has exited. ended holds the result of Wait and may be read only after that.
	Exited chan struct{}
	Ended  error
	reaper sync.WaitGroup
}

// Start starts a server with the data directory dir and waits until it listens at the address listen. On failure it
// leaves no process behind.
func Start(ctx context.Context, dir, listen string) (*Server, error) {
	binary, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("start server: %w", err)
	}
	s := &Server{
		Cmd:    exec.Command(binary, "serve", "--data", dir, "--listen", listen, "--log-level", "warn"),
		Exited: make(chan struct{}),
	}
	s.Cmd.Env = serve.WithoutSettings(os.Environ()) // those are meant for a real node, whose cluster this server must not join
	s.Cmd.Stdout, s.Cmd.Stderr = &s.log, &s.log
	s.Cmd.SysProcAttr = OwnGroup()
	if err := s.Cmd.Start(); err != nil {
		return nil, fmt.Errorf("start server: %w", err)
	}
	s.reaper.Go(func() {
		s.Ended = s.Cmd.Wait()
		close(s.Exited)
	})
	if err := s.listening(ctx, filepath.Join(dir, "address")); err != nil {
		return nil, errors.Join(fmt.Errorf("start server: %w: %s", err, s.LogTail()), s.Stop())
	}
	return s, nil
}

// listening waits until the server has written its listening address to file.
func (s *Server) listening(ctx context.Context, file string) error {
	ctx, cancel := context.WithTimeout(ctx, childStart)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		body, err := os.ReadFile(file)
		if s.Address = strings.TrimSpace(string(body)); err == nil && s.Address != "" {
			return nil
		}
		select {
		case <-tick.C:
		case <-s.Exited:
			return fmt.Errorf("the process exited: %w", s.Ended)
		case <-ctx.Done():
			return fmt.Errorf("the process is not listening: %w", ctx.Err())
		}
	}
}

// Stop terminates the process, kills it after childStop, and waits for it to exit.
func (s *Server) Stop() error {
	defer s.reaper.Wait()
	if err := Terminate(s.Cmd.Process); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop server: %w", err)
	}
	timer := time.NewTimer(childStop)
	defer timer.Stop()
	select {
	case <-s.Exited:
		return nil
	case <-timer.C:
	}
	if err := s.Cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill server: %w", err)
	}
	<-s.Exited
	return nil
}

// ConsoleURL returns the address of the server's web console.
func (s *Server) ConsoleURL() string { return "http://" + s.Address + "/console/" }

// LogTail returns the end of the server's output.
func (s *Server) LogTail() string { return s.log.String() }

// tail is a writer that keeps the last tailBytes of a process's output. It is safe for concurrent use.
type tail struct {
	mu   sync.Mutex
	text []byte
}

const tailBytes = 4 << 10

func (t *tail) Write(b []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text = append(t.text, b...)
	if over := len(t.text) - tailBytes; over > 0 {
		t.text = append(t.text[:0], t.text[over:]...)
	}
	return len(b), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.TrimSpace(string(t.text))
}
