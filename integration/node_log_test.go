package integration

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// serverWithLogPipe returns a server that is not started, whose log goes to a named pipe.
func serverWithLogPipe(t *testing.T) (s *server, pipe int) {
	s = &server{t: t, dir: t.TempDir(), addr: freeAddr(t), http: newHTTPClient(), args: []string{"--shards", "1", "--log-level", "debug"}}
	t.Cleanup(s.kill)
	return s, s.logToPipe()
}

// logToPipe sends the log to a named pipe from the next start. The test holds both ends of the pipe.
func (s *server) logToPipe() (pipe int) {
	path := filepath.Join(s.t.TempDir(), "log")
	requireOK(s.t, syscall.Mkfifo(path, 0o600))
	pipe, err := syscall.Open(path, os.O_RDWR|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	requireOK(s.t, err)
	s.env, s.prelude = append(s.env, "LOG_PIPE="+path), `exec 2>"$LOG_PIPE"`
	return pipe
}

// fillPipe writes to a pipe until the next write would block.
func fillPipe(t *testing.T, pipe int) {
	var err error
	for err == nil {
		_, err = syscall.Write(pipe, []byte{'\n'})
	}
	if !errors.Is(err, syscall.EAGAIN) {
		t.Fatalf("fill the pipe: %v", err)
	}
}

// Its supervisor restarts a node only if it exits, and not because of SIGPIPE.
func TestANodeThatFailsExitsWithItsCodeWhileNobodyReadsItsLog(t *testing.T) {
	parallel(t)
	s, pipe := serverWithLogPipe(t)
	defer syscall.Close(pipe)
	fillPipe(t, pipe)
	s.dir = os.DevNull
	s.launch()
	code := s.exitCode()
	if code != 1 {
		t.Errorf("the exit code is %d, want 1", code)
	}
}

func TestANodeWorksAndStopsWhileNobodyReadsItsLog(t *testing.T) {
	parallel(t)
	s, pipe := serverWithLogPipe(t)
	defer syscall.Close(pipe)
	fillPipe(t, pipe)
	s.start()
	if _, err := try(s.jobs().CreateJob, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: "a", Schedule: in(time.Hour)}}); err != nil {
		t.Fatal(err)
	}
	s.stopCleanly()
}

func TestANodeOutlivesItsTerminalAndTheReaderOfItsLog(t *testing.T) {
	parallel(t)
	s, pipe := serverWithLogPipe(t)
	s.start()
	if err := syscall.Close(pipe); err != nil {
		t.Fatal(err)
	}
	s.signal(syscall.SIGHUP)
	await(t, "a line is dropped", func() bool {
		_, _ = try(s.jobs().GetJob, &carillonv1.GetJobRequest{Id: "missing"}) // each call is logged
		return s.metric("carillon_log_dropped_total") > 0
	})
	s.stopCleanly()
}
