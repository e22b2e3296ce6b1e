package integration

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/bench"
	"github.com/carillon-scheduler/carillon/internal/launch"
)

// The smallest scale run has a single size, and goes through every measurement against a real server.
func TestBenchScaleResumesRestartsVerifiesAndBacksUpItsStore(t *testing.T) {
	parallel(t)
	dir := t.TempDir()
	// The first chunk is stored but not recorded as finished. If repeating it added jobs, the backup would have too many.
	interruptScaleInAChunk(t, dir)
	cmd := exec.Command(binary(t), "bench", "scale", "--n", "9", "--shards", "2", "--rate", "5", "--for", "1s", "--dir", dir, "-o", "json")
	log := &launch.Log{}
	cmd.Stderr = log
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v\n%s", err, log)
	}
	var r bench.Result
	if err := json.Unmarshal(bytes.TrimSpace(out), &r); err != nil {
		t.Fatal(err)
	}
	for name, figure := range map[string]*float64{
		"intake": r.JobsPerSecond, "memory": r.ServerRSSMB, "disk use": r.DiskBytesPerJob, "restart time": r.RestartSeconds,
		"verification time": r.VerifySeconds, "backup time": r.BackupSeconds, "backup size": r.BackupBytesPerJob,
	} {
		if figure == nil {
			t.Errorf("the %s was not measured: %s", name, out)
		}
	}
	if r.N != 9 || r.LatenessMS == nil {
		t.Errorf("result: %s", out)
	}
	if again, err := exec.Command(cmd.Path, cmd.Args[1:]...).Output(); err != nil || !bytes.Equal(again, out) {
		t.Errorf("the finished run, resumed: %s, %v; want %s", again, err, out)
	}
}

// interruptScaleInAChunk leaves dir as a run does that is killed when the server has just accepted its first chunk.
func interruptScaleInAChunk(t *testing.T, dir string) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	file := filepath.Join(dir, "progress.json")
	var progress []byte
	var readErr error
	log := slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Value.String() == "created jobs" {
			progress, readErr = os.ReadFile(file)
			cancel()
		}
		return a
	}}))
	config := bench.Config{Workload: "scale", N: 9, Shards: 2, Rate: 5, For: time.Second, Dir: dir, Binary: binary(t), Log: log}
	if err := bench.Run(ctx, config, io.Discard); !errors.Is(err, context.Canceled) {
		t.Fatalf("the interrupted run returned %v", err)
	}
	if err := errors.Join(readErr, os.WriteFile(file, progress, 0o600)); err != nil {
		t.Fatal(err)
	}
}
