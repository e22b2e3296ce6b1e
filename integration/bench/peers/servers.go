package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/carillon-scheduler/carillon/internal/launch"
)

const startTimeout = 3 * time.Minute

// servers owns the processes and the temporary directory of one measurement.
type servers struct {
	dir        string
	attributes syscall.SysProcAttr
	stopSignal os.Signal
	processes  []*os.Process
	running    sync.WaitGroup
	// onExit receives the end of a server's output when it exits, also during stop.
	onExit func(error)
}

func newServers(onExit func(error)) (*servers, error) {
	dir, err := os.MkdirTemp("", "carillon-peers-")
	// A server has its own process group, so that Ctrl-C stops the clients first.
	attributes := syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	return &servers{dir: dir, attributes: attributes, stopSignal: syscall.SIGKILL, onExit: onExit}, err
}

// dropRoot makes later commands run as the user nobody if this process is root.
func (s *servers) dropRoot() error {
	const nobody = 65534
	if os.Geteuid() != 0 {
		return nil
	}
	s.attributes.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	return os.Chown(s.dir, nobody, nobody)
}

// command omits the environment variables that would change a server's settings.
func (s *servers) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.SysProcAttr = s.dir, &s.attributes
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(variable string) bool {
		return strings.HasPrefix(variable, "CARILLON_") || strings.HasPrefix(variable, "PG")
	})
	return cmd
}

func (s *servers) start(program string, args ...string) error {
	p, err := launch.Start(s.command(program, args...))
	if err != nil {
		return err
	}
	s.processes = append(s.processes, p.Cmd.Process)
	s.running.Go(func() {
		<-p.Exited
		s.onExit(p.Explain(fmt.Errorf("%s ended (%v)", program, p.Cmd.ProcessState)))
	})
	return nil
}

func (s *servers) stop() {
	for _, process := range s.processes {
		_ = process.Signal(s.stopSignal)
	}
	s.running.Wait()
	_ = os.RemoveAll(s.dir)
}

func loopbackAddresses(n int) (addresses []string, err error) {
	addresses = make([]string, n)
	for i := range addresses {
		if addresses[i], err = launch.FreeAddr(); err != nil {
			return nil, err
		}
	}
	return addresses, nil
}

// awaitReady calls probe until it succeeds.
func awaitReady(ctx context.Context, probe func(context.Context) error) error {
	return launch.Poll(ctx, startTimeout, 200*time.Millisecond, func(ctx context.Context) error {
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		return probe(attempt)
	})
}
