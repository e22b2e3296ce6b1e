// Package launch reserves ports, starts servers as child processes, waits until they are ready, keeps their output and stops them. The
// demo, the benchmarks and the tests use it. It is part of the carillon binary, so the helpers that need a test are in testutil/testserver.
//
// A Process and a Log are safe for concurrent use. A Server must not be used while one of its methods changes it.
package launch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"
)

// hasSIGTERM reports whether a process can be asked to shut down on this platform.
const hasSIGTERM = runtime.GOOS != "windows"

// Process is one run of a program. Whoever starts it must call Stop or Kill, or wait for it to exit.
type Process struct {
	Cmd *exec.Cmd
	Log *Log
	// Exited is closed when the process has exited. Cmd.ProcessState may be read after that.
	Exited <-chan struct{}
	err    error
}

// Start starts cmd. Its standard output and standard error go to the Log, unless cmd directs them elsewhere.
func Start(cmd *exec.Cmd) (*Process, error) {
	exited := make(chan struct{})
	p := &Process{Cmd: cmd, Log: new(Log), Exited: exited}
	if cmd.Stdout == nil {
		cmd.Stdout = p.Log
	}
	if cmd.Stderr == nil {
		cmd.Stderr = p.Log
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(exited)
		p.err = cmd.Wait()
	}()
	return p, nil
}

// Wait waits for the process to exit, and returns the result of [exec.Cmd.Wait].
func (p *Process) Wait() error {
	<-p.Exited
	return p.err
}

// HasExited reports whether the process has exited.
func (p *Process) HasExited() bool {
	select {
	case <-p.Exited:
		return true
	default:
		return false
	}
}

// ExitsWithin waits for the process to exit, and reports whether it did so before the timeout.
func (p *Process) ExitsWithin(timeout time.Duration) bool {
	select {
	case <-p.Exited:
		return true
	case <-time.After(timeout):
		return false
	}
}

// Kill ends the process at once, as a crash does, and waits for it. It returns [os.ErrProcessDone] if the process had already exited.
func (p *Process) Kill() error {
	err := p.Cmd.Process.Kill()
	if err == nil || errors.Is(err, os.ErrProcessDone) {
		<-p.Exited
	}
	return err
}

// Stop asks the process to shut down, and kills it after the timeout. An unclean exit is returned as an [exec.ExitError].
func (p *Process) Stop(timeout time.Duration) error {
	if err := Terminate(p.Cmd.Process); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	if !p.ExitsWithin(timeout) {
		if err := p.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
			return err
		}
		return errors.Join(fmt.Errorf("still running after %v", timeout), p.err)
	}
	if !hasSIGTERM {
		return nil
	}
	return p.err
}

// Terminate sends SIGTERM, or kills the process on a platform without it. A killed server loses nothing that it acknowledged.
func Terminate(process *os.Process) error {
	if hasSIGTERM {
		return process.Signal(syscall.SIGTERM)
	}
	return process.Kill()
}

// Await calls try until it succeeds. It fails after the timeout, or as soon as the process has exited.
func (p *Process) Await(ctx context.Context, timeout time.Duration, try func(context.Context) error) error {
	return p.await(ctx, timeout, 25*time.Millisecond, try)
}

func (p *Process) await(ctx context.Context, timeout, maxPause time.Duration, try func(context.Context) error) error {
	var exit error
	err := Poll(ctx, timeout, maxPause, func(ctx context.Context) error {
		hadExited := p.HasExited() // read first, because the process may satisfy try just before it exits
		if err := try(ctx); err == nil || !hadExited {
			return err
		}
		exit = fmt.Errorf("the process exited: %s", p.Cmd.ProcessState)
		return nil
	})
	return errors.Join(err, exit)
}

// Explain adds the end of the process's output to an error. It returns nil if err is nil.
func (p *Process) Explain(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w; its last output:\n%s", err, p.Log.Tail(8<<10))
}
