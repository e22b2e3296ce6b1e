package integration

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// programWorker is a worker in a process of its own, most often a "carillon work".
type programWorker struct {
	t *testing.T
	*launch.Process
	log *launch.Log
}

// work runs script in a shell for each execution of a queue named like the worker.
func (s *server) work(name, script string, flags ...string) *programWorker {
	s.t.Helper()
	args := append([]string{"work", "--addr", s.addr, "--queue", name, "--name", name}, flags...)
	return s.startWorker(append(args, "--", "sh", "-c", script)...)
}

func (s *server) startWorker(args ...string) *programWorker {
	s.t.Helper()
	return s.startProcess(exec.Command(binary(s.t), args...))
}

func (s *server) startProcess(cmd *exec.Cmd) *programWorker {
	s.t.Helper()
	p := testserver.Start(s.t, cmd)
	return &programWorker{s.t, p, p.Log}
}

// signal fails only if the process has ended.
func (w *programWorker) signal(sig os.Signal) { _ = w.Cmd.Process.Signal(sig) }

// hurry signals until the worker has heard it twice: signals that come close together count as one.
func (w *programWorker) hurry() {
	w.t.Helper()
	await(w.t, "it has heard a second signal", func() bool {
		heard := strings.Contains(w.log.String(), "aborting running executions")
		if !heard {
			w.signal(syscall.SIGTERM)
		}
		return heard
	})
}

// ends waits for the process, which is to end by itself, and returns its exit code.
func (w *programWorker) ends() int {
	w.t.Helper()
	if !w.ExitsWithin(hangTimeout) {
		_ = w.Kill() // the exit code reports it
	}
	return w.Cmd.ProcessState.ExitCode()
}

// fifo is a named pipe through which a script tells something.
func fifo(t *testing.T) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "fifo")
	if err := syscall.Mkfifo(name, 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// said is what a script has written to a named pipe, once it has.
func said(t *testing.T, name string) string {
	t.Helper()
	unblock := time.AfterFunc(hangTimeout, func() { _ = os.WriteFile(name, nil, 0) })
	body, err := os.ReadFile(name)
	if !unblock.Stop() || err != nil {
		t.Fatalf("the script has written nothing: %v", err)
	}
	return strings.TrimSpace(string(body))
}

// awaitGone waits until a process has ended.
func awaitGone(t *testing.T, pid string) {
	t.Helper()
	if _, err := strconv.Atoi(pid); err != nil {
		t.Fatal(err)
	}
	await(t, "process "+pid+" is gone", func() bool {
		stat, err := os.ReadFile("/proc/" + pid + "/stat")
		return err != nil || strings.Contains(string(stat), ") Z ")
	})
}

// A grandchild that ignores what can be ignored and holds no pipe; its number goes to $1.
const grandchild = `(trap '' TERM HUP; exec sleep 1000 </dev/null >/dev/null 2>&1) & echo $! > %[1]s; `

func TestWorkRunsAProgramPerExecution(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "4")
	script := `case $CARILLON_JOB_ID in
		ok) cat; echo " $CARILLON_QUEUE $CARILLON_ATTEMPT $CARILLON_HEADER_TRACE";;
		bad) echo no luck >&2; exit 3;;
		later) exit 75;;
		hopeless) exit 65;;
		signalled) kill -SEGV $$;;
		missing) nosuchcommand 2>&-;;
		long) head -c 262145 /dev/zero;;
	esac`
	once := &carillonv1.RetryPolicy{MaxAttempts: 1}
	for _, id := range []string{"ok", "bad", "later", "hopeless", "signalled", "missing", "long"} {
		spec := &carillonv1.JobSpec{Id: id, Queue: "run", Schedule: in(0), Retry: once}
		switch id {
		case "ok":
			spec.Payload, spec.Headers = []byte("hello"), map[string]string{"trace": "t1"}
		case "hopeless":
			spec.Retry = nil
		}
		s.create(spec)
	}
	metrics := freeAddr(t)
	w := s.work("run", script, "--concurrency", "3", "--fatal-exit", "65", "--tempfail-delay", "1h", "--metrics-listen", metrics)
	tests := []struct {
		id    string
		state carillonv1.ExecutionState
		text  string
	}{
		{"bad", deadState, "exit status 3: no luck"},
		{"hopeless", deadState, "exit status 65"},
		{"signalled", deadState, "signal: segmentation fault"},
		{"missing", deadState, "exit status 127 (a command was not found)"},
		{"long", succeededState, ""},
		{"later", carillonv1.ExecutionState_EXECUTION_STATE_RETRYING, ""},
		{"ok", succeededState, ""},
	}
	for _, test := range tests {
		await(t, test.id+" has ended", func() bool { return s.onlyExecution(test.id).GetState() == test.state })
		if e := s.onlyExecution(test.id); !strings.HasPrefix(e.GetError(), test.text) || e.GetAttempt() != 1 {
			t.Errorf("%s: attempt %d, %q; want %q", test.id, e.GetAttempt(), e.GetError(), test.text)
		}
	}
	if e := s.execution(s.onlyExecution("ok").GetId()); string(e.GetResult()) != "hello run 1 t1\n" {
		t.Errorf("result %q", e.GetResult())
	}
	if next := s.onlyExecution("later").GetNextTime().AsTime(); time.Until(next) < 50*time.Minute {
		t.Errorf("after exit code 75 the next attempt comes at %v", next)
	}
	if !strings.Contains(w.log.String(), `line="no luck"`) {
		t.Errorf("the log has no line of standard error")
	}
	if n := metric(t, metrics, "carillon_worker_claimed_total"); n != fmt.Sprint(len(tests)) {
		t.Errorf("its metrics have %q claimed executions", n)
	}
	w.signal(syscall.SIGTERM)
	if code := w.ends(); code != 0 {
		t.Errorf("the worker ended with %d", code)
	}
}

// A worker is killed while its program runs: the program dies with it, and another worker gets the execution.
func TestW1KilledWorkOfAProgram(t *testing.T) {
	parallel(t)
	s := startVirtual(t, march)
	s.create(&carillonv1.JobSpec{Id: "w1", Queue: "w1", Schedule: at(s.now()), Lease: durationpb.New(2 * time.Second)})
	pid := fifo(t)
	w := s.work("w1", "echo $$ > "+pid+"; exec sleep 1000")
	program := said(t, pid)
	w.signal(syscall.SIGKILL)
	awaitGone(t, program)
	s.expireLease("w1")
	second := s.claimOne("second", "w1")
	s.complete(succeeded(second, "second", ""), succeededState)
	a := s.onlyExecution("w1").GetAttempts()
	if len(a) != 2 || a[0].GetOutcome() != carillonv1.Outcome_OUTCOME_LOST || a[0].GetWorker() != "w1" {
		t.Errorf("attempts are %v; want the first lost", a)
	}
}

// A worker is frozen beyond its lease, and a second one claims. When it thaws its program is stopped; or it has ended
// meanwhile, and what it did is refused.
func TestW2FrozenWorkOfAProgram(t *testing.T) {
	parallel(t)
	s := startVirtual(t, march)
	for name, rest := range map[string]string{"stopped": "exec sleep 1000", "ended": "exit 0"} {
		s.create(&carillonv1.JobSpec{Id: name, Queue: name, Schedule: at(s.now()), Lease: durationpb.New(time.Second)})
		pid, goOn := fifo(t), fifo(t)
		w := s.work(name, "echo $$ > "+pid+"; cat "+goOn+"; "+rest)
		program := said(t, pid)
		w.signal(syscall.SIGSTOP)
		s.expireLease(name)
		second := s.claimForAnHour("second", name)
		if err := os.WriteFile(goOn, []byte("go on"), 0); err != nil {
			t.Fatal(err)
		}
		if name == "ended" {
			awaitGone(t, program)
		}
		w.signal(syscall.SIGCONT)
		awaitGone(t, program)
		w.signal(syscall.SIGTERM)
		if code := w.ends(); code != 0 {
			t.Errorf("%s: the worker ended with %d", name, code)
		}
		s.complete(succeeded(second, "second", "mine"), succeededState)
		if e := s.execution(second.GetExecutionId()); string(e.GetResult()) != "mine" || e.GetAttemptsTotal() != 2 {
			t.Errorf("%s: the execution is %v; want the second worker's", name, e)
		}
		late := s.history("", name).GetLateAttempts()
		if want := map[string]int{"stopped": 0, "ended": 1}[name]; len(late) != want {
			t.Errorf("%s: late attempts are %v; want %d", name, late, want)
		}
	}
}

// A worker is told to stop in the middle of a job that may be tried once: with a second signal its program is interrupted and
// the execution is back at once, uncounted; otherwise it goes on to its end.
func TestW3StoppedWorkOfAProgram(t *testing.T) {
	parallel(t)
	s := startVirtual(t, march)
	s.create(&carillonv1.JobSpec{
		Id: "w3", Queue: "w3", Schedule: at(s.now()), Retry: &carillonv1.RetryPolicy{MaxAttempts: 2}, Lease: durationpb.New(2 * time.Second),
	})
	began, goOn := fifo(t), fifo(t)
	script := fmt.Sprintf("echo $$ > %s; cat %s; echo ' done'", began, goOn)
	w := s.work("w3", script, "--grace", "1h")
	program := said(t, began)
	w.hurry()
	if code := w.ends(); code != 0 {
		t.Errorf("the worker ended with %d", code)
	}
	awaitGone(t, program)
	if e := s.onlyExecution("w3"); e.GetState() != readyState || e.GetAttempt() != 0 {
		t.Fatalf("after the stop it is %v at attempt %d; want ready, nothing counted", e.GetState(), e.GetAttempt())
	}

	w = s.work("w3", script, "--grace", "1h")
	said(t, began)
	w.signal(syscall.SIGTERM)
	s.outlastLease("w3", 2*time.Second)
	if err := os.WriteFile(goOn, []byte("worked"), 0); err != nil {
		t.Fatal(err)
	}
	if code := w.ends(); code != 0 {
		t.Errorf("the worker ended with %d", code)
	}
	e := s.execution(s.onlyExecution("w3").GetId())
	if e.GetState() != succeededState || string(e.GetResult()) != "worked done\n" || e.GetAttempt() != 1 {
		t.Errorf("it ended as %v", e)
	}
}

// The program takes longer to stop than the retry delay, and then exits with 0.
func TestRetryWaitsForAProgramThatOutlivesItsAttemptTimeout(t *testing.T) {
	parallel(t)
	s := startVirtual(t, march)
	s.create(&carillonv1.JobSpec{Id: "slow", Queue: "slow", Schedule: at(s.now()), AttemptTimeout: durationpb.New(2 * time.Second)})
	signalled, goOn := fifo(t), fifo(t)
	s.work("slow", fmt.Sprintf("echo last-words >&2; trap 'echo > %s; cat %s; exit 0' TERM; while :; do sleep 0.05; done 2>&-", signalled, goOn),
		"--kill-after", "1h")
	said(t, signalled)
	await(t, "the lease outlasts the timeout", func() bool {
		e := s.onlyExecution("slow")
		return e.GetDeadline().AsTime().After(e.GetAttemptDeadline().AsTime())
	})
	s.advance(s.now().Add(20 * time.Second))
	if e := s.onlyExecution("slow"); e.GetAttempt() != 1 || e.GetDeadline() == nil {
		t.Fatalf("while the program runs, the execution is %v", e)
	}
	if err := os.WriteFile(goOn, nil, 0); err != nil {
		t.Fatal(err)
	}
	await(t, "the attempt has ended", func() bool { return s.onlyExecution("slow").GetAttempts()[0].GetEndTime() != nil })
	if a := s.onlyExecution("slow").GetAttempts()[0]; a.GetOutcome() != carillonv1.Outcome_OUTCOME_TIMED_OUT ||
		a.GetError() != "attempt timed out after 2s: exit status 0: last-words" {
		t.Errorf("the attempt is %v", a)
	}
}

// By default, systemd sends SIGTERM to every process of a service.
func TestProgramThatIsSignalledWithItsWorkerIsReleased(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "1")
	for name, trap := range map[string]string{"dies": "", "cleans-up": "trap 'sleep 1; exit 143' TERM; "} {
		s.create(&carillonv1.JobSpec{Id: name, Queue: name, Schedule: in(0), Retry: &carillonv1.RetryPolicy{MaxAttempts: 2}})
		began := fifo(t)
		w := s.work(name, trap+"echo $$ > "+began+"; while :; do sleep 0.05; done", "--grace", "1h")
		pid, err := strconv.Atoi(said(t, began))
		if err != nil {
			t.Fatal(err)
		}
		w.signal(syscall.SIGTERM)
		await(t, "the worker is stopping", func() bool { return strings.Contains(w.log.String(), "stopping") })
		if err := syscall.Kill(-pid, syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if code, e := w.ends(), s.onlyExecution(name); code != 0 || e.GetState() != readyState || e.GetAttempt() != 0 {
			t.Errorf("%s: the worker ended with %d, and the execution is %v", name, code, e)
		}
	}
}

func TestAtMostOnceRepeatsNothingAfterTheWorkerRestarts(t *testing.T) {
	parallel(t)
	s := startVirtual(t, march)
	for name, signal := range map[string]syscall.Signal{"stopped": syscall.SIGTERM, "killed": syscall.SIGKILL} {
		s.create(&carillonv1.JobSpec{Id: name, Queue: name, Schedule: at(s.now()), Lease: durationpb.New(2 * time.Second)})
		began := fifo(t)
		w := s.work(name, "echo > "+began+"; exec sleep 1000", "--at-most-once", "--grace", "0")
		said(t, began)
		w.signal(signal)
		w.ends()
		if signal == syscall.SIGKILL {
			s.expireLease(name)
		}
		s.work(name, "true", "--at-most-once")
		await(t, name+" has finished", func() bool { return s.onlyExecution(name).GetFinishTime() != nil })
		if e := s.onlyExecution(name); e.GetState() != deadState {
			t.Errorf("%s: the execution is %v", name, e)
		}
	}
}

// Ctrl-C at "carillon work 2>&1 | tee log": who reads the log ends first.
func TestWorkIsFinishedThoughNobodyReadsTheLog(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "1")
	s.create(&carillonv1.JobSpec{Id: "a", Queue: "a", Schedule: in(0)})
	reader, log, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	began, goOn := fifo(t), fifo(t)
	cmd := exec.Command(binary(t), "work", "--addr", s.addr, "--queue", "a", "--", "sh", "-c", fmt.Sprintf("echo > %s; cat %s", began, goOn))
	cmd.Stderr = log
	w := s.startProcess(cmd)
	said(t, began)
	if err := errors.Join(reader.Close(), log.Close(), os.WriteFile(goOn, nil, 0)); err != nil {
		t.Fatal(err)
	}
	w.signal(syscall.SIGTERM)
	if code, e := w.ends(), s.onlyExecution("a"); code != 0 || e.GetState() != succeededState {
		t.Errorf("the worker ended with %d, and the execution is %v", code, e.GetState())
	}
}

// A running execution is cancelled: its program is signalled, and nothing is left of its process group. The tests of
// package client check on a virtual clock how soon a worker learns of a cancellation.
func TestW4CancelledWorkOfAProgram(t *testing.T) {
	parallel(t)
	s := startVirtual(t, march)
	s.create(&carillonv1.JobSpec{Id: "w4", Queue: "w4", Schedule: at(s.now()), Lease: durationpb.New(3 * time.Second)})
	child, ready, heard := fifo(t), fifo(t), fifo(t)
	s.work("w4", "trap 'echo interrupted > "+heard+"; exit 1' TERM; "+fmt.Sprintf(grandchild, child)+
		"echo > "+ready+"; while :; do sleep 0.1; done", "--kill-after", "5s")
	pid := said(t, child)
	said(t, ready)
	id := s.onlyExecution("w4").GetId()
	call(t, s.executions().CancelExecution, &carillonv1.CancelExecutionRequest{Id: id})
	said(t, heard)
	await(t, "it is cancelled", func() bool { return s.execution(id).GetState() == cancelledState })
	awaitGone(t, pid)
}

// All servers are away for longer than the lease while a program works, and its success is accepted.
func TestW13OutageUnderAProgram(t *testing.T) {
	parallel(t)
	s := startVirtual(t, march)
	s.create(&carillonv1.JobSpec{Id: "w13", Queue: "w13", Schedule: at(s.now()), Lease: durationpb.New(2 * time.Second)})
	began, goOn := fifo(t), fifo(t)
	s.work("w13", fmt.Sprintf("echo > %s; cat %s", began, goOn))
	said(t, began)
	s.kill()
	time.Sleep(testtier.Size(3*time.Second, 10*time.Minute)) // the outage
	if err := os.WriteFile(goOn, []byte("worked"), 0); err != nil {
		t.Fatal(err)
	}
	s.startAt(march.Add(time.Hour))
	await(t, "it has succeeded", func() bool { return s.onlyExecution("w13").GetState() == succeededState })
	if e := s.onlyExecution("w13"); e.GetAttemptsTotal() != 1 {
		t.Errorf("%d attempts; want 1", e.GetAttemptsTotal())
	}
}
