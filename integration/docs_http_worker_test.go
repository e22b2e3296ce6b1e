package integration

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const httpWorkerGuide = "../docs/guides/http-worker.md"

func TestHTTPWorkerGuideExamples(t *testing.T) {
	parallel(t)
	r := newReader(t, startServer(t, "", "--shards", "1"))
	var calls strings.Builder
	for _, section := range []string{"Claim", "Heartbeat", "Complete"} {
		calls.WriteString(fences(t, httpWorkerGuide, section, 1)[0].text)
	}
	r.outputs(calls.String(), "HEARTBEAT_STATUS_OK", "EXECUTION_STATE_SUCCEEDED")

	shown := fences(t, httpWorkerGuide, "A complete worker", 3)
	r.saveShellWorker()
	r.leaves(r.dir, shown[1].text)
	r.outputs(shown[2].text, "HELLO")
}

func TestShellWorkerReportsEachOutcome(t *testing.T) {
	parallel(t)
	r, _ := startShellWorker(t, `read -r word && echo "$word" | tr a-z A-Z`) // It fails if the payload has no line.
	r.create(&carillonv1.JobSpec{Id: "{binary}", Queue: "shout", Payload: []byte("hello\n\x00\xff")})
	r.create(&carillonv1.JobSpec{Id: "unread", Queue: "shout", Payload: []byte(strings.Repeat("more than a pipe holds\n", 10_000))})
	r.create(&carillonv1.JobSpec{Id: "empty", Queue: "shout", Retry: &carillonv1.RetryPolicy{MaxAttempts: 1}})
	r.advanceBy(time.Second)

	r.ends("unread", succeededState)
	result := r.ends("{binary}", succeededState).GetResult()
	if string(result) != "HELLO\n" {
		t.Errorf("the result is %q, want the program's output", result)
	}
	failure := r.ends("empty", deadState).GetError()
	if failure != "./work exited with 1" {
		t.Errorf("the error is %q, want the program's exit code", failure)
	}
}

func TestShellWorkerKeepsItsLeaseUntilItIsCancelledOrStale(t *testing.T) {
	parallel(t)
	r, worker := startShellWorker(t, `[ "$(cat)" = quick ] || exec sleep 3600`)
	start := func(id string) *carillonv1.Execution {
		r.create(&carillonv1.JobSpec{
			Id: id, Queue: "shout", Lease: durationpb.New(time.Second), AttemptTimeout: durationpb.New(time.Minute),
			Retry: &carillonv1.RetryPolicy{MaxAttempts: 1},
		})
		r.advanceBy(time.Millisecond)
		return r.ends(id, carillonv1.ExecutionState_EXECUTION_STATE_LEASED)
	}

	first := start("cancelled")
	r.advanceBy(500 * time.Millisecond)
	await(t, "a heartbeat has extended the lease", func() bool {
		return r.execution(first.GetId()).GetDeadline().AsTime().After(first.GetDeadline().AsTime())
	})
	r.types("carillon executions cancel '" + first.GetId() + "'")
	r.ends("cancelled", cancelledState) // The clock is stopped, so only the worker can end the lease.

	start("stale")
	r.advanceBy(time.Hour)
	r.ends("stale", deadState)
	worker.prints("failed_precondition")

	r.create(&carillonv1.JobSpec{Id: "next", Queue: "shout", Payload: []byte("quick")})
	r.advanceBy(time.Millisecond)
	r.ends("next", succeededState)
}

func TestShellWorkerRetriesWhileTheServerIsDown(t *testing.T) {
	parallel(t)
	r, worker := startShellWorker(t, "until [ -e finish ]; do sleep 0.1; done")
	r.create(&carillonv1.JobSpec{Id: "job", Queue: "shout"})
	r.advanceBy(time.Millisecond)
	worker.prints("program started")

	r.kill()
	r.writes(filepath.Join(r.dir, "finish"), "")
	worker.prints("curl: (7)") // It could not connect.
	r.start()
	attempt := r.ends("job", succeededState).GetAttempt()
	if attempt != 1 {
		t.Errorf("the job succeeded in attempt %d, want the first", attempt)
	}
}

func TestShellWorkerFinishesItsLastClaimAfterSIGTERM(t *testing.T) {
	parallel(t)
	r, worker := startShellWorker(t, "cat")
	await(t, "the worker is waiting in a claim", func() bool { return strings.Contains(r.types("carillon workers list"), "shell-") })
	if err := worker.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}

	r.create(&carillonv1.JobSpec{Id: "job", Queue: "shout"})
	r.advanceBy(time.Millisecond)
	code := worker.ends()
	if code != 0 {
		t.Fatalf("the worker exited with %d, want 0", code)
	}
	r.ends("job", succeededState)
}

func TestShellWorkerStopsAProgramAtItsTimeout(t *testing.T) {
	parallel(t)
	r, _ := startShellWorker(t, "exec sleep 3600")
	r.create(&carillonv1.JobSpec{
		Id: "job", Queue: "shout", AttemptTimeout: durationpb.New(time.Second), Retry: &carillonv1.RetryPolicy{MaxAttempts: 1},
	})
	r.advanceBy(time.Millisecond)
	failure := r.ends("job", deadState).GetError() // The clock is stopped, so only the worker can end the attempt.
	if failure != "attempt timed out after 1s" {
		t.Errorf("the error is %q, want a timeout", failure)
	}
}

func TestShellWorkerReleasesAJobThatItsStopSignalHasEnded(t *testing.T) {
	parallel(t)
	r, worker := startShellWorker(t, "exec sleep 3600")
	r.create(&carillonv1.JobSpec{Id: "job", Queue: "shout"})
	r.advanceBy(time.Millisecond)
	worker.prints("program started")
	if err := syscall.Kill(-worker.Cmd.Process.Pid, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	r.ends("job", carillonv1.ExecutionState_EXECUTION_STATE_READY)
}

// startShellWorker starts a server with a virtual clock, and the guide's worker with a program that runs the given shell commands.
func startShellWorker(t *testing.T, commands string) (*reader, *programWorker) {
	t.Helper()
	r := newReader(t, startVirtual(t, march))
	r.saveShellWorker()
	r.writes(filepath.Join(r.dir, "work"), "#!/bin/sh\necho program started >&2\n"+commands+"\n")
	return r, r.leaves(r.dir, "exec bash worker.sh")
}

// saveShellWorker saves the guide's script as worker.sh, with the address of this test's server.
func (r *reader) saveShellWorker() {
	r.t.Helper()
	requireProgram(r.t, "curl")
	requireProgram(r.t, "jq")
	script := fences(r.t, httpWorkerGuide, "A complete worker", 3)[0].text
	r.writes(filepath.Join(r.dir, "worker.sh"), strings.ReplaceAll(script, "localhost:7070", r.addr))
	r.profile = "export TMPDIR='" + r.t.TempDir() + "'\n" // The test kills the script, which then cannot remove its files.
}
