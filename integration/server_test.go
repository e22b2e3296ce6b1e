package integration

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// steppedBinary is a build whose wall clock is offset by the milliseconds in the file stepFile of its working directory.
var steppedBinary = testserver.BinaryVariant("-X " + module + "/node/clock.stepFile=" + stepFile)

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
	// Process is the latest run, or nil before the first. log is its output.
	*launch.Process
	log *launch.Log
	// pid may be read while another goroutine restarts the server.
	pid atomic.Int64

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
	cmd := (&launch.Server{Binary: binary(s.t), Dir: s.dir, Addr: s.addr, Args: s.args}).Command()
	if s.config != "" {
		cmd.Args = []string{cmd.Path, "serve", "--config", s.config}
	}
	if s.binary != "" {
		cmd.Path = s.binary
	}
	if s.clockDir != "" {
		cmd.Path, cmd.Dir = steppedBinary(s.t), s.clockDir
	}
	if !s.defaultShards {
		cmd.Env = append(cmd.Environ(), "CARILLON_SHARDS=16")
	}
	cmd.Env = append(cmd.Environ(), s.env...)
	launch.KillWithParent(cmd)
	if s.prelude != "" {
		s.runFirst(cmd, s.prelude)
	}
	if s.smallDisk > 0 {
		s.onSmallDisk(cmd)
	}
	p, err := launch.Start(cmd)
	requireOK(s.t, err)
	s.Process, s.log = p, p.Log
	s.pid.Store(int64(cmd.Process.Pid))
}

// runFirst makes the process run a shell command before it becomes the server. In the command, $0 is the data directory.
func (s *server) runFirst(cmd *exec.Cmd, command string) {
	cmd.Args = append([]string{"sh", "-c", command + ` && exec "$@"`, s.dir, cmd.Path}, cmd.Args[1:]...)
	cmd.Path = "/bin/sh"
}

func (s *server) waitReady() error {
	probe := launch.Probe(s.http, s.url("/readyz"), http.StatusOK)
	if s.Process == nil { // a command from the manual has started it
		return launch.Poll(context.Background(), hangTimeout, 25*time.Millisecond, probe)
	}
	return s.Await(context.Background(), hangTimeout, probe)
}

func newHTTPClient() *http.Client {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Client{Transport: &http.Transport{Protocols: protocols}}
}

// kill ends the process at once, as a crash would.
func (s *server) kill() {
	if s.Process != nil {
		_ = s.Kill() // it may have exited
	}
}

// stop asks the process to end and returns its exit code.
func (s *server) stop() int {
	s.t.Helper()
	_ = s.Cmd.Process.Signal(syscall.SIGTERM)
	return s.exitCode()
}

// exitCode is that of a process that ends by itself.
func (s *server) exitCode() int {
	s.t.Helper()
	if !s.ExitsWithin(hangTimeout) {
		_ = s.Cmd.Process.Signal(syscall.SIGQUIT) // puts its goroutines in the log
		s.ExitsWithin(5 * time.Second)
		s.kill()
		s.t.Fatalf("server did not stop\n%s", s.log)
	}
	return s.Cmd.ProcessState.ExitCode()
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
	return carillonv1connect.NewJobServiceClient(testnet.RPCClient(s.http, s.url("")))
}

func (s *server) workers() carillonv1connect.WorkerServiceClient {
	return carillonv1connect.NewWorkerServiceClient(testnet.RPCClient(s.http, s.url("")))
}

func (s *server) executions() carillonv1connect.ExecutionServiceClient {
	return carillonv1connect.NewExecutionServiceClient(testnet.RPCClient(s.http, s.url("")))
}
