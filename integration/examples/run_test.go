//go:build examples

package examples

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testdb"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
)

func TestMain(m *testing.M) {
	defer testserver.RemoveBinaries()
	defer testdb.Stop()
	m.Run()
}

// run is a process of examples/run.
type run struct {
	*testing.T
	process               *launch.Process
	address, log, tempDir string
}

func start(t *testing.T, example string, environment ...string) *run {
	r := &run{T: t, address: testserver.Addr(t), log: filepath.Join(t.TempDir(), "log")}
	cmd := exec.Command("bash", "../../examples/run", example)
	log, err := os.Create(r.log)
	r.must(err)
	defer log.Close()
	r.tempDir, err = os.MkdirTemp("", "examples-") // under root, PostgreSQL's user cannot enter t.TempDir
	r.must(err)
	r.must(os.Chmod(r.tempDir, 0o711))
	sdk, err := filepath.Abs("../../python/src")
	r.must(err)
	_, port, _ := strings.Cut(r.address, ":")
	cmd.Env = append(os.Environ(), "DATABASE_URL=", "CARILLON_ADDR=", "SKIP_INSTALL=1", "PORT="+port, "TMPDIR="+r.tempDir,
		"PYTHONPATH="+sdk, "CARILLON_BINARY="+testserver.Binary(t))
	cmd.Env = append(cmd.Env, environment...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Setpgid: true}
	r.process, err = launch.Start(cmd)
	r.must(err)
	t.Cleanup(func() {
		_ = r.process.Cmd.Process.Signal(syscall.SIGTERM)
		<-r.process.Exited
		_ = os.RemoveAll(r.tempDir)
		t.Log(r.output())
	})
	return r
}

func (r *run) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *run) output() string {
	text, err := os.ReadFile(r.log)
	r.must(err)
	return string(text)
}

func (r *run) await(what string, done func() bool) {
	r.Helper()
	r.must(r.process.Await(r.Context(), 5*time.Minute, func(context.Context) error {
		if !done() {
			return fmt.Errorf("timed out before %s", what)
		}
		return nil
	}))
}

// expectExit waits for the script, and checks that it has cleaned up.
func (r *run) expectExit(code int) {
	r.Helper()
	<-r.process.Exited
	left, err := filepath.Glob(filepath.Join(r.tempDir, "carillon-example.*"))
	r.must(err)
	if got := r.process.Cmd.ProcessState.ExitCode(); got != code || len(left) > 0 {
		r.Errorf("the exit code is %d, want %d; files left: %q", got, code, left)
	}
	if strings.Contains(r.output(), "ignored SIGTERM") {
		r.Error("a process had to be killed")
	}
}

// interrupt does what Ctrl-C does.
func (r *run) interrupt() {
	r.Helper()
	r.must(syscall.Kill(-r.process.Cmd.Process.Pid, syscall.SIGINT))
	r.expectExit(0)
}

func TestFailuresNameTheirCause(t *testing.T) {
	withProcfile := func(text string) string {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "Procfile"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	_, url := testdb.New(t, "sqlite")
	for _, c := range []struct {
		example, setting string
		code             int
		want             string
	}{
		{"rails", "", 2, "usage:"},
		{"go", "PORT=65536", 1, "from 1 to 65535"},
		{"go", "PATH=" + t.TempDir(), 1, "go is not on PATH"},
		{"go", "CARILLON_BINARY=missing", 1, "not a program"},
		{withProcfile("install: false"), "SKIP_INSTALL=", 1, "the install step failed"},
		{withProcfile("web: sleep 600\nworker: sleep 600"), "", 1, "relay has ended"},
	} {
		t.Run(c.want, func(t *testing.T) {
			r := start(t, c.example, "DATABASE_URL="+url, c.setting)
			if r.expectExit(c.code); !strings.Contains(r.output(), c.want) {
				t.Errorf("the output lacks %q", c.want)
			}
		})
	}
}
