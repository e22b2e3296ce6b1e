package integration

import (
	"bytes"
	"encoding/json"
	"os/exec"
	"testing"

	"github.com/carillon-scheduler/carillon/bench"
)

// The smallest scale run has a single size, and goes through every measurement against a real server.
func TestBenchScaleRestartsVerifiesAndBacksUpItsStore(t *testing.T) {
	parallel(t)
	cmd := exec.Command(binary(t), "bench", "scale", "--n", "9", "--shards", "2", "--rate", "5", "--for", "1s", "-o", "json")
	log := &logTail{}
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
}
