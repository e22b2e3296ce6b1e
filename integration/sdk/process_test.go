//go:build sdks

package sdk

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/launch"
)

// An SDK's program takes the servers from CARILLON_ADDR, prints one event per line, and has three commands:
//
//	work QUEUE CONCURRENCY GRACE_SECONDS   run the kinds "step", "faulty" and "script", and the steps in workflow_test.go, until SIGTERM;
//	                                       a further argument turns on log capture
//	enqueue QUEUE                          enqueue the steps on standard input one by one, then wait for their results
//	enqueue-batch QUEUE                    the same, with one call

// step is the argument of a job. It tells the handler what to do.
type step struct {
	// Name identifies the job in events.
	Name string `json:"name"`
	// The handler returns Text, repeated Repeat times.
	Text   string `json:"text"`
	Repeat int    `json:"repeat"`
	// Gate, if set, is the path of a file. The handler waits until the file exists or the SDK interrupts it.
	Gate string `json:"gate"`
	// An interrupted handler fails, unless IgnoreInterruption makes it return its result anyway.
	IgnoreInterruption bool `json:"ignore_interruption"`
}

// stepResult is the result of a job.
type stepResult struct {
	Language string `json:"language"`
	Attempt  uint32 `json:"attempt"`
	Text     string `json:"text"`
}

// event is a line of a program's output. A handler reports "started", then perhaps "interrupted", and "returned" if it succeeds.
// A producer reports "enqueued", and later "result" or "truncated". A worker reports "stopping", without a name, once it has
// handled SIGTERM.
type event struct {
	Type    string `json:"type"`
	Name    string `json:"name"`
	Attempt uint32 `json:"attempt,omitempty"`
	// Reason is why a handler was interrupted: lost, cancelled, timeout or shutdown.
	Reason string     `json:"reason,omitempty"`
	JobID  string     `json:"job_id,omitempty"`
	Result stepResult `json:"result,omitzero"`
}

// gate is a file that handlers wait for.
type gate string

func newGate(t *testing.T) gate { return gate(filepath.Join(t.TempDir(), "gate")) }

func (g gate) open(t *testing.T) { check(t, os.WriteFile(string(g), nil, 0o600)) }

// process is a running program of an SDK. It is killed when the test ends.
type process struct {
	t *testing.T
	*launch.Process
	stderr func() string

	mu      sync.Mutex
	partial []byte
	events  []event
}

func (l language) work(t *testing.T, address, queue string, concurrency int, grace time.Duration) *process {
	return l.start(t, address, nil, "work", queue, fmt.Sprint(concurrency), fmt.Sprint(grace.Seconds()))
}

func (l language) start(t *testing.T, address string, steps []step, args ...string) *process {
	t.Helper()
	input, err := json.Marshal(steps)
	check(t, err)
	p, cmd := &process{t: t}, exec.Command(l.command[0], slices.Concat(l.command[1:], args)...)
	cmd.Env = append(os.Environ(), "CARILLON_ADDR="+address, "CARILLON_TOKEN=", "PYTHONPATH=../../python/src")
	cmd.Stdin, cmd.Stdout = bytes.NewReader(input), p
	p.Process, p.stderr = startCommand(t, cmd)
	return p
}

// startCommand runs a command in a process group of its own until the test ends, and logs its standard error if the test fails.
// That goes to a file. With a pipe, the command would not count as exited until the processes that it left behind had exited too.
func startCommand(t *testing.T, cmd *exec.Cmd) (p *launch.Process, stderr func() string) {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	check(t, err)
	defer log.Close()
	stderr = func() string {
		text, err := os.ReadFile(log.Name())
		check(t, err)
		return string(text)
	}
	if cmd.Stdout == nil {
		cmd.Stdout = log
	}
	cmd.Stderr, cmd.WaitDelay = log, hangTimeout
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	launch.KillWithParent(cmd)
	p, err = launch.Start(cmd)
	check(t, err)
	t.Cleanup(func() {
		if !p.HasExited() {
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		}
		<-p.Exited
		if t.Failed() {
			t.Logf("%s:\n%s", cmd, stderr())
		}
	})
	return p, stderr
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Write receives the program's standard output.
func (p *process) Write(output []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.partial = append(p.partial, output...)
	for {
		line, rest, complete := bytes.Cut(p.partial, []byte("\n"))
		if !complete {
			return len(output), nil
		}
		var e event
		if err := json.Unmarshal(line, &e); err != nil {
			p.t.Errorf("the program printed %q: %v", line, err)
		}
		p.events, p.partial = append(p.events, e), rest
	}
}

func (p *process) eventsOf(name string) []event {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.events), func(e event) bool { return e.Name != name })
}

// awaitEvent returns the first event of the given type for a job.
func (p *process) awaitEvent(name, eventType string) event {
	p.t.Helper()
	return p.awaitMatch(name, eventType, func(e event) bool { return e.Type == eventType })
}

func (p *process) awaitAttempt(name string, attempt uint32) {
	p.t.Helper()
	p.awaitMatch(name, fmt.Sprint("attempt ", attempt), func(e event) bool { return e.Type == "started" && e.Attempt == attempt })
}

func (p *process) awaitMatch(name, what string, matches func(event) bool) (found event) {
	p.t.Helper()
	await(p.t, fmt.Sprintf("the program reports %s for %s", what, name), func() bool {
		p.t.Helper()
		exited, events := p.HasExited(), p.eventsOf(name)
		if i := slices.IndexFunc(events, matches); i >= 0 {
			found = events[i]
			return true
		}
		if exited {
			p.t.Fatalf("the program ended (%s) without reporting %s for %s", p.Cmd.ProcessState, what, name)
		}
		return false
	})
	return found
}

// awaitLog waits until the program's standard error has each of the texts.
func (p *process) awaitLog(texts ...string) {
	p.t.Helper()
	for _, text := range texts {
		await(p.t, fmt.Sprintf("the program logs %q", text), func() bool { return strings.Contains(p.stderr(), text) })
	}
}

func (p *process) terminate() { check(p.t, p.Cmd.Process.Signal(syscall.SIGTERM)) }

// stop shuts a worker down. Its events are complete afterwards.
func (p *process) stop() {
	p.t.Helper()
	p.terminate()
	p.awaitExit()
}

// awaitExit checks that the program exits successfully, and leaves no process behind.
func (p *process) awaitExit() {
	p.t.Helper()
	await(p.t, "the program exits", p.HasExited)
	if !p.Cmd.ProcessState.Success() {
		p.t.Fatalf("the program ended with %s", p.Cmd.ProcessState)
	}
	if err := syscall.Kill(-p.Cmd.Process.Pid, syscall.SIGKILL); !errors.Is(err, syscall.ESRCH) {
		p.t.Error("the program left a process behind")
	}
}

// expectCalls checks everything that handlers did with a job, written like "started 1, interrupted 1 lost". The numbers are attempts.
func (p *process) expectCalls(name, want string) {
	p.t.Helper()
	var calls []string
	for _, e := range p.eventsOf(name) {
		calls = append(calls, strings.TrimSpace(fmt.Sprint(e.Type, " ", e.Attempt, " ", e.Reason)))
	}
	if got := strings.Join(calls, ", "); got != want {
		p.t.Errorf("the handler of %s: got %q, want %q", name, got, want)
	}
}
