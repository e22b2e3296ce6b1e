//go:build unix

package crontab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

// runAsInit does the work of PID 1, which inherits every orphaned process and must reap it. A process that waits for any child would
// also take the exit statuses of its own commands, so the command runs in a second process, which gets this one's signals. runAsInit
// ends the process with the other's exit code, and returns only if that fails to start.
func runAsInit(ctx context.Context) error {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	defer signal.Stop(signals)
	if ctx.Err() != nil {
		return nil // a signal came first
	}
	binary, err := os.Executable()
	if err != nil { // there is no /proc
		binary = os.Args[0]
	}
	child, err := os.StartProcess(binary, os.Args, &os.ProcAttr{Files: []*os.File{os.Stdin, os.Stdout, os.Stderr}})
	if err != nil {
		return fmt.Errorf("start the scheduler below PID 1: %w", err)
	}
	go func() { // it ends with the process
		for s := range signals {
			_ = child.Signal(s) // it fails only if the child has exited
		}
	}()
	for {
		var status syscall.WaitStatus
		switch pid, err := syscall.Wait4(-1, &status, 0, nil); {
		case err != nil && !errors.Is(err, syscall.EINTR):
			return fmt.Errorf("wait for processes: %w", err)
		case pid == child.Pid && status.Signaled():
			os.Exit(128 + int(status.Signal()))
		case pid == child.Pid:
			os.Exit(status.ExitStatus())
		}
	}
}
