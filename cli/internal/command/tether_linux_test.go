package command

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/carillon-scheduler/carillon/client"
)

func TestAKilledWorkerLeavesNoChildOfItsProgram(t *testing.T) {
	const variable = "TEST_WORKER_PID_FILE"
	if os.Getenv(variable) != "" {
		// The worker writes the input once it has started the program, and closes it.
		_, err := run(t, `cat; sleep 600 & echo $! > "$`+variable+`"; kill -KILL $PPID; wait`, &client.Execution{}, nil)
		t.Fatalf("the worker has survived: %v", err)
	}
	file := filepath.Join(t.TempDir(), "pid")
	worker := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	worker.Env = append(os.Environ(), variable+"="+file)
	if output, _ := worker.CombinedOutput(); worker.ProcessState.String() != "signal: killed" {
		t.Fatalf("the worker ended with %s: %s", worker.ProcessState, output)
	}
	pid, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	gone(t, string(pid))
}
