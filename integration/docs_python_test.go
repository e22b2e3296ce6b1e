package integration

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestThePythonExampleProducesAndWorksJSONJobs(t *testing.T) {
	parallel(t)
	const program = "../docs/examples/jobs.py"
	source := readDoc(t, program)
	if !strings.Contains(readDoc(t, "../docs/guides/python.md"), "```python\n"+source+"```\n") {
		t.Errorf("docs/guides/python.md does not show the current %s", program)
	}
	if strings.Contains(source, "base64") {
		t.Error("the example uses base64")
	}
	s := startServer(t, "", "--shards", "2")
	requireProgram(t, "python3")
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	// The first address is a proxy whose node is down.
	broken := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }))
	defer broken.Close()
	python := func(args ...string) *exec.Cmd {
		// -I and -S leave the program nothing to import but the standard library.
		cmd := exec.CommandContext(ctx, "python3", append([]string{"-I", "-S", program}, args...)...)
		cmd.Env = append(os.Environ(), "CARILLON_ADDR="+broken.URL+", "+s.addr, "CARILLON_TOKEN=", "no_proxy=*")
		return cmd
	}
	worker := python("work")
	if err := worker.Start(); err != nil {
		t.Fatalf("this test needs Python 3.10 or newer: %v", err)
	}
	defer func() {
		cancel()
		_ = worker.Wait() // it has been killed
	}()

	// The sum is too large for a float64, so it shows that numbers are passed on as they are written.
	if out, err := python("add", "9007199254740993", "2").Output(); err != nil || string(out) != "{\"sum\": 9007199254740995}\n" {
		t.Errorf("add: %v: %s", err, out)
	}
	if out, err := python("add", "1", `"two"`).CombinedOutput(); err == nil || !strings.Contains(string(out), "EXECUTION_STATE_DEAD: bad payload") {
		t.Errorf("add of a string: %v: %s", err, out)
	}
}
