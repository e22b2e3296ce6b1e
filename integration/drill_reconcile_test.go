package integration

import (
	"os/exec"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// reconcile runs "carillon reconcile --strict" over all jobs from began until now. It requires exit code 0, no gaps, nothing that
// could not be checked, and at least the given number of checked occurrences.
func (s *server) reconcile(began time.Time, atLeast int) {
	s.t.Helper()
	from := began.Add(-time.Minute) // a node's disciplined clock may be behind this process's
	var stderr strings.Builder
	cmd := exec.Command(binary(s.t), "reconcile", "--addr", s.addr, "--from", from.Format(time.RFC3339), "--strict", "-o", "json")
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("carillon reconcile: %v\n%s%s", err, out, &stderr)
	}
	report := &carillonv1.ReconcileResponse{}
	if err := protojson.Unmarshal(out, report); err != nil {
		s.t.Fatalf("carillon reconcile printed %s: %v", out, err)
	}
	if len(report.GetGaps()) > 0 || report.GetCheckedCount() < uint64(max(atLeast, 1)) {
		s.t.Errorf("want no gaps and at least %d checked occurrences:\n%s", atLeast, out)
	}
	s.t.Logf("reconcile checked %d occurrences, of at least %d", report.GetCheckedCount(), atLeast)
}

// endAndReconcile ends a drill, and then reconciles its period. Every successful execution must be among the checked occurrences.
func (d *drill) endAndReconcile() {
	d.t.Helper()
	d.end()
	executions := 0
	for _, e := range d.nodes[0].list(&carillonv1.ListExecutionsRequest{}) {
		if e.GetState() == succeededState {
			executions++
		}
	}
	d.nodes[0].reconcile(d.began, executions)
}
