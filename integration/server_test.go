package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/freeport"
	"github.com/carillon-scheduler/carillon/internal/testutil/testbinary"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// steppedBinary is a build whose wall clock is offset by the milliseconds in the file stepFile of its working directory.
var steppedBinary = testbinary.Variant("-X " + module + "/node/clock.stepFile=" + stepFile)

const stepFile = "clock-step"

// server is a real process and the clients to talk to it.
type server struct {
	t    *testing.T
	dir  string
	args []string
	addr string
	// config, if set, is a configuration file that replaces all flags. It must agree with dir and addr.
	config string
	// env has additional environment variables.
	env []string
	// defaultShards leaves the number of shards to serve, which starts with one and splits automatically. Otherwise a new cluster
	// has 16 unless args has --shards, so that tests cover the work across shards.
	defaultShards bool
	// binary is another build to run, if it is set.
	binary string
	// prelude, if set, is a shell command that prepares the process.
	prelude string
	// clockDir, if set, is where the file is that steps its clock.
	clockDir string
	// smallDisk, if set, is the size in bytes of a disk that the process has to itself.
	smallDisk int
	cmd       *exec.Cmd
	// pid is the process's, for those who look while it may be started anew.
	pid  atomic.Int64
	done chan struct{} // closed when the process has ended
	log  *logTail

	http *http.Client
}

// startServer starts a node on dir (a fresh directory if empty) and waits until it is ready.
func startServer(t *testing.T, dir string, args ...string) *server {
	t.Helper()
	if dir == "" {
		dir = t.TempDir()
	}
	s := &server{t: t, dir: dir, args: args, addr: freeAddr(t), http: newHTTPClient()}
	t.Cleanup(s.kill)
	s.start()
	return s
}

// step moves its wall clock away from this machine's.
func (s *server) step(by time.Duration) {
	s.t.Helper()
	name := filepath.Join(s.clockDir, stepFile)
	text := []byte(strconv.FormatInt(by.Milliseconds(), 10))
	if err := errors.Join(os.WriteFile(name+".new", text, 0o600), os.Rename(name+".new", name)); err != nil {
		s.t.Fatal(err)
	}
}

// start runs the process and waits until it is ready.
func (s *server) start() {
	s.t.Helper()
	s.launch()
	if err := s.waitReady(); err != nil {
		s.t.Fatalf("server is not ready: %v\n%s", err, s.log)
	}
}

func (s *server) launch() {
	s.t.Helper()
	s.log = &logTail{}
	s.cmd = exec.Command(binary(s.t), append([]string{"serve", "--data", s.dir, "--listen", s.addr}, s.args...)...)
	if s.config != "" {
		s.cmd.Args = []string{s.cmd.Path, "serve", "--config", s.config}
	}
	if s.binary != "" {
		s.cmd.Path = s.binary
	}
	if s.clockDir != "" {
		s.cmd.Path, s.cmd.Dir = steppedBinary(s.t), s.clockDir
	}
	s.cmd.Stdout, s.cmd.Stderr = s.log, s.log
	if !s.defaultShards {
		s.cmd.Env = append(s.cmd.Environ(), "CARILLON_SHARDS=16")
	}
	s.cmd.Env = append(s.cmd.Environ(), s.env...)
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if s.prelude != "" {
		s.runFirst(s.prelude)
	}
	if s.smallDisk > 0 {
		s.onSmallDisk()
	}
	if err := s.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.pid.Store(int64(s.cmd.Process.Pid))
	done := make(chan struct{})
	s.done = done
	cmd := s.cmd
	go func() { // ends with the process
		_ = cmd.Wait()
		close(done)
	}()
}

// runFirst makes the process run a shell command before it becomes the server. In the command, $0 is the data directory.
func (s *server) runFirst(command string) {
	s.cmd.Args = append([]string{"sh", "-c", command + ` && exec "$@"`, s.dir, s.cmd.Path}, s.cmd.Args[1:]...)
	s.cmd.Path = "/bin/sh"
}

func (s *server) waitReady() error {
	ctx, cancel := context.WithTimeout(context.Background(), hangTimeout)
	defer cancel()
	tick := time.NewTicker(25 * time.Millisecond)
	defer tick.Stop()
	for {
		code, body := s.get("/readyz")
		if code == http.StatusOK {
			return nil
		}
		select {
		case <-s.done:
			return fmt.Errorf("it has ended: %v", s.cmd.ProcessState)
		case <-ctx.Done():
			return fmt.Errorf("%w; /readyz responds with %d %s", ctx.Err(), code, body)
		case <-tick.C:
		}
	}
}

// freeAddr reserves a loopback address, which a server can keep across restarts.
func freeAddr(t *testing.T) string {
	t.Helper()
	addr, err := freeport.Addr()
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

func newHTTPClient() *http.Client {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Client{Transport: &http.Transport{Protocols: protocols}}
}

// kill ends the process at once, as a crash would.
func (s *server) kill() {
	if s.cmd == nil || s.cmd.Process == nil {
		return
	}
	_ = s.cmd.Process.Signal(syscall.SIGKILL)
	<-s.done
}

// stop asks the process to end and returns its exit code.
func (s *server) stop() int {
	s.t.Helper()
	_ = s.cmd.Process.Signal(syscall.SIGTERM)
	return s.exitCode()
}

// exitCode is that of a process that ends by itself.
func (s *server) exitCode() int {
	s.t.Helper()
	select {
	case <-s.done:
	case <-time.After(hangTimeout):
		_ = s.cmd.Process.Signal(syscall.SIGQUIT) // puts its goroutines in the log
		select {
		case <-s.done:
		case <-time.After(5 * time.Second):
		}
		s.kill()
		s.t.Fatalf("server did not stop\n%s", s.log)
	}
	return s.cmd.ProcessState.ExitCode()
}

func (s *server) url(path string) string { return "http://" + s.addr + path }

func (s *server) get(path string) (int, string) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, s.url(path), nil)
	res, err := s.http.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer res.Body.Close()
	b, _ := io.ReadAll(res.Body)
	return res.StatusCode, string(b)
}

func (s *server) jobs() carillonv1connect.JobServiceClient {
	return carillonv1connect.NewJobServiceClient(s.http, s.url(""))
}

func (s *server) workers() carillonv1connect.WorkerServiceClient {
	return carillonv1connect.NewWorkerServiceClient(s.http, s.url(""))
}

func (s *server) executions() carillonv1connect.ExecutionServiceClient {
	return carillonv1connect.NewExecutionServiceClient(s.http, s.url(""))
}

// logTail keeps the last lines a process wrote.
type logTail struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logTail) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.b.Len() > 256<<10 {
		rest := bytes.Clone(l.b.Bytes()[l.b.Len()-64<<10:])
		l.b.Reset()
		l.b.Write(rest)
	}
	return l.b.Write(p)
}

func (l *logTail) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func (l *logTail) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.b.Reset()
}
