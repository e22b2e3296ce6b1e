package integration

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testdb"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

func TestMain(m *testing.M) {
	if text := os.Getenv(workerEnv); text != "" {
		os.Exit(workAsTold(text))
	}
	if text := os.Getenv(transferEnv); text != "" {
		fmt.Fprintln(os.Stderr, runTransferProcess(text))
		os.Exit(1)
	}
	if err := run(m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(m *testing.M) error {
	defer testserver.RemoveBinaries()
	defer testdb.Stop()
	testtier.Parallelism(maxParallel)
	dir, err := os.MkdirTemp("", "carillon-integration-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	// The commands that the tests run must not use the developer's saved contexts.
	if err := os.Setenv("CARILLON_CONFIG", filepath.Join(dir, "contexts.json")); err != nil {
		return err
	}
	if isArchiveOnS3 {
		minio, err := testserver.StartMinIO(dir)
		if err != nil {
			return err
		}
		defer minio.Stop()
		for name, value := range minio.Environment() {
			if err := os.Setenv(name, value); err != nil {
				return err
			}
		}
	}
	m.Run()
	return nil
}

// binary returns the path of the carillon binary, or skips the test under -short.
func binary(t *testing.T) string {
	t.Helper()
	testtier.Slow(t)
	return testserver.Binary(t)
}

// requireProgram fails the test unless a program is installed.
func requireProgram(t *testing.T, name string) {
	t.Helper()
	if _, err := exec.LookPath(name); err != nil {
		t.Fatalf("this test needs %s; install it, or run only the fast tests with make test-short: %v", name, err)
	}
}
