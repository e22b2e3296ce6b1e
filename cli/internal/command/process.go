package command

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// pipeDrainTimeout is how long to keep reading after the program has exited, if a
// process that left its group still has the pipes open.
const pipeDrainTimeout = time.Second

// groupPollInterval is how often to check whether a process group has exited. The
// operating system gives no notification of that.
const groupPollInterval = 50 * time.Millisecond

// process is a running program, in its own process group, and its output. The
// goroutine that calls start must call end.
type process struct {
	cmd    *exec.Cmd
	pipes  [2]*os.File
	result result
	stderr tail
	// terminated is set if end had to send SIGTERM.
	terminated bool
	// backgroundStopped is set if the program exited by itself, but end then had to stop
	// the background processes that it was waiting for.
	backgroundStopped bool
	// reading counts the goroutines that read the pipes. drained is closed when they
	// have returned; only then may result, stderr and faults be read.
	reading sync.WaitGroup
	drained chan struct{}
	faults  [3]error
	// writing counts the goroutine that writes standard input. Reaping the program closes its pipe.
	writing sync.WaitGroup
	reaped
	// untether ends the guard against this process's death. tetherErr is why that guard is missing.
	untether  func()
	tetherErr error
}

// streams describes a program's standard streams.
type streams struct {
	stdin []byte
	// stdout and stderr are called for every line.
	stdout, stderr func(line []byte)
	// isForOtherUser is set if the program does not run as the user who owns the pipes.
	isForOtherUser bool
}

// start starts cmd. It also copies the program's output to the log of the attempt that ctx belongs to.
func start(ctx context.Context, cmd *exec.Cmd, s streams) (*process, error) {
	p := &process{cmd: cmd, result: result{tail: tail{limit: truncate.KeptPerEnd}}, stderr: tail{limit: maxStderrTail}, drained: make(chan struct{})}
	stdout, writeOut, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	stderr, writeErr, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, stdout.Close(), writeOut.Close())
	}
	p.pipes = [2]*os.File{stdout, stderr}
	cmd.Stdout, cmd.Stderr = writeOut, writeErr
	stdin, err := cmd.StdinPipe()
	if err == nil {
		if s.isForOtherUser {
			allowReopening(cmd)
		}
		err = cmd.Start()
	}
	p.faults[2] = errors.Join(writeOut.Close(), writeErr.Close()) // the program has its own copies
	if err != nil {
		return nil, errors.Join(err, p.faults[2], stdout.Close(), stderr.Close())
	}
	p.untether, p.tetherErr = tether(cmd.Process.Pid)
	p.writing.Go(func() {
		_, _ = stdin.Write(s.stdin) // a program need not read its input
		_ = stdin.Close()
	})
	p.reading.Go(func() {
		log := client.LogWriter(ctx, carillonv1.LogStream_LOG_STREAM_STDOUT)
		defer log.Close()
		p.faults[0] = readLines(io.TeeReader(stdout, io.MultiWriter(&p.result, log)), s.stdout)
	})
	p.reading.Go(func() {
		log := client.LogWriter(ctx, carillonv1.LogStream_LOG_STREAM_STDERR)
		defer log.Close()
		p.faults[1] = readLines(io.TeeReader(stderr, io.MultiWriter(&p.stderr, log)), s.stderr)
	})
	return p, nil
}

// allowReopening lets a program of another user open /dev/stdin, /dev/stdout and /dev/stderr, for which Linux checks the permissions of
// the pipes. Third users gain nothing, because a pipe can only be reached through a process that has it open. Unlike changing the owner,
// this needs no capability.
func allowReopening(cmd *exec.Cmd) {
	for _, stream := range []any{cmd.Stdin, cmd.Stdout, cmd.Stderr} {
		if pipe, ok := stream.(*os.File); ok {
			_ = pipe.Chmod(0o666) // it fails on systems whose pipes have no permissions
		}
	}
}

// end waits for the program to exit, terminating it if stop is cancelled, and then
// kills the rest of its process group. With keepBackground it does as cron does instead:
// it waits for the processes that share the program's output, and leaves the others
// running. The error concerns the pipes; the exit status is in cmd.ProcessState.
func (p *process) end(stop context.Context, killAfter time.Duration, keepBackground bool) error {
	defer p.untether()
	defer p.writing.Wait()
	var waiting sync.WaitGroup
	defer waiting.Wait()
	exited := make(chan struct{})
	waiting.Go(func() {
		p.awaitExit(p.cmd)
		close(exited)
	})
	waiting.Go(func() {
		p.reading.Wait()
		close(p.drained)
	})
	finished := closesBefore(stop, exited)
	if keepBackground && finished {
		finished = closesBefore(stop, p.drained)
		p.backgroundStopped = !finished
	}
	if p.terminated = !finished; p.terminated {
		p.terminate(exited, killAfter)
	}
	if !finished || !keepBackground {
		killGroup(p.cmd)
	}
	<-exited
	err := p.drain()
	var exit *exec.ExitError
	if waited := p.wait(p.cmd); !errors.As(waited, &exit) {
		err = errors.Join(err, waited)
	}
	return err
}

// succeeded reports, after end, whether the program has done all its work.
func (p *process) succeeded() bool { return p.cmd.ProcessState.Success() && !p.backgroundStopped }

// closesBefore waits for done or for ctx to end, and reports whether done came first.
func closesBefore(ctx context.Context, done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

// terminate sends SIGTERM to the group and waits up to killAfter for it to exit. Most
// children are detected by the pipes that they keep open; the others are found by
// polling.
func (p *process) terminate(exited <-chan struct{}, killAfter time.Duration) {
	terminateGroup(p.cmd)
	timer := time.NewTimer(killAfter)
	defer timer.Stop()
	for _, gone := range []<-chan struct{}{exited, p.drained} {
		select {
		case <-gone:
		case <-timer.C:
			return
		}
	}
	for groupLives(p.cmd) {
		select {
		case <-time.After(groupPollInterval):
		case <-timer.C:
			return
		}
	}
}

// drain reads the remaining output and closes the pipes.
func (p *process) drain() error {
	timer := time.NewTimer(pipeDrainTimeout)
	defer timer.Stop()
	var stillOpen error
	select {
	case <-p.drained:
	case <-timer.C:
		stillOpen = errors.New("a process that left the process group is keeping the output pipes open")
	}
	closed := errors.Join(p.pipes[0].Close(), p.pipes[1].Close()) // unblocks the readers
	<-p.drained
	if stillOpen != nil {
		return stillOpen
	}
	return errors.Join(append(p.faults[:], closed)...)
}
