package integration

import (
	"encoding/json"
	"os/exec"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/bench"
	"github.com/carillon-scheduler/carillon/internal/launch"
)

// The benchmark's producer and worker tokens suffice for a whole run against real servers.
func TestBenchRunsWithTLSTokensAndEncryption(t *testing.T) {
	t.Parallel()
	for _, nodes := range []string{"1", "3"} {
		t.Run("nodes="+nodes, func(t *testing.T) {
			parallel(t)
			cmd := exec.Command(binary(t), "bench", "due", "--secure", "--encrypt", "--nodes", nodes, "--shards", "2",
				"--n", "200", "--for", "1s", "-o", "json")
			log := &launch.Log{}
			cmd.Stderr = log
			out, err := cmd.Output()
			if err != nil {
				t.Fatalf("%v\n%s", err, log)
			}
			var r bench.Result
			if err := json.Unmarshal(out, &r); err != nil {
				t.Fatal(err)
			}
			if r.N != 200 || r.LatenessMS == nil || r.Settings["secure"] != "true" || r.Settings["encrypt"] != "true" {
				t.Errorf("result: %s", out)
			}
		})
	}
}
