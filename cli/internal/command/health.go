package command

import (
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"syscall"
	"time"
)

// A runner is unhealthy for failedStartsMemory after maxFailedStarts consecutive programs could not be started. Without that limit, a
// worker whose queue has become empty would never recover.
const (
	maxFailedStarts    = 3
	failedStartsMemory = 2 * time.Minute
)

// Health returns why programs cannot be started, or nil. It fits [client.WorkerConfig.HealthCheck].
func (r *Runner) Health() error {
	if err := checkProgram(r.config.Args[0]); err != nil {
		return err
	}
	return r.starts.err()
}

// checkProgram returns an error that wraps an *exec.Error if a program does not exist or cannot be executed.
func checkProgram(name string) error {
	path, err := exec.LookPath(name)
	if err != nil {
		return fmt.Errorf("find program: %w", err)
	}
	if err := checkScript(path); err != nil {
		return fmt.Errorf("check program: %w", &exec.Error{Name: name, Err: err})
	}
	return nil
}

// startFailures counts consecutive programs that could not be started. It is safe for concurrent use.
type startFailures struct {
	mu    sync.Mutex
	count int
	last  error
	at    time.Time
}

// record notes the result of a start. It ignores the errors that an execution's own headers can cause, which are not system errors or
// say that the environment is too large.
func (s *startFailures) record(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch errno, isSystemError := errors.AsType[syscall.Errno](err); {
	case err == nil:
		s.count = 0
	case isSystemError && errno != syscall.E2BIG && errno != syscall.EINVAL:
		s.count, s.last, s.at = s.count+1, err, time.Now()
	}
}

func (s *startFailures) err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.count < maxFailedStarts || time.Since(s.at) > failedStartsMemory {
		return nil
	}
	return fmt.Errorf("the last %d programs could not be started: %w", s.count, s.last)
}
