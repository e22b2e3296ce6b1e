package cli

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/jobs"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s realServer) reconciliation(flags string, code int) *carillonv1.ReconcileResponse {
	s.t.Helper()
	report := &carillonv1.ReconcileResponse{}
	if err := protojson.Unmarshal([]byte(s.wantExit("reconcile -o json "+flags, code, "", "")), report); err != nil {
		s.t.Fatal(err)
	}
	return report
}

func TestReconcileExitsWithZeroOnlyWithoutGaps(t *testing.T) {
	s := startReal(t)
	s.wantLine("reconcile --from -1h", exit.OK, `^Checked 0 occurrences .*\nNo job that you may read`)
	s.must(words("jobs create --id served --every 10m --queue mail")...)
	s.must(words("jobs create --id unserved --every 10m --queue idle --tenant acme")...)
	defer s.Work(client.WorkerConfig{Queues: []string{"mail"}}, func(context.Context, *client.Execution) ([]byte, error) { return nil, nil })()
	s.Advance(32 * time.Minute)

	t.Setenv("CARILLON_TENANT", "default") // it does not narrow the check
	s.wantLine("reconcile --from -1h", exit.Failed, `^GAP +TENANT +JOB +QUEUE +TIME +UNTIL +COUNT +DETAIL\n`+
		`stuck +acme +unserved +idle +\S+Z +\S+Z +2 +ready, but no worker has claimed it\n\n`+
		`Checked 6 occurrences from \S+ to \S+: 0 missing, 0 duplicate, 2 stuck, 0 unexpected.\n.*2 of 6 occurrences are in gaps\n$`)
	report := s.reconciliation("--from -1h", exit.Failed)
	if gaps := report.GetGaps(); report.GetCheckedCount() != 6 || report.GetStuckCount() != 2 || len(gaps) != 1 ||
		gaps[0].GetJobId() != "unserved" || !gaps[0].GetTime().AsTime().Equal(s.Now().Add(-22*time.Minute)) {
		t.Errorf("the report is %v", report)
	}
	for flags, checked := range map[string]uint64{
		"--from -1h --queue mail": 3, "--from -1h --tenant default": 3, "--from -1h --job served": 3, "--from -1h --stuck-after 22m": 6,
		"--from -5m": 2, "--from -1h --to -23m": 0,
	} {
		if got := s.reconciliation(flags+" --strict", exit.OK); got.GetCheckedCount() != checked {
			t.Errorf("%s: %v, want %d checked", flags, got, checked)
		}
	}
	s.must(words("jobs pause unserved --tenant acme")...)
	s.wantLine("reconcile --from -1h", exit.OK, `0 stuck, 0 unexpected.\nWaiting, not stuck: 3 \(paused\).\n$`)
}

func TestReconcileSaysWhenRetentionLimitsIt(t *testing.T) {
	s := startReal(t)
	s.must(words("jobs create --id short --every 1h --retention 1h")...)
	defer s.Work(client.WorkerConfig{Queues: []string{"default"}}, func(context.Context, *client.Execution) ([]byte, error) { return nil, nil })()
	s.Advance(5 * time.Hour)
	const note = `Could not check: \d before \S+, most recently in default/short \(retention may have removed the history\).\n` +
		`The range is fully known from \S+\n`
	awaitText(t, "Could not check", func() string { return s.must(words("reconcile --from -6h")...) }) // housekeeping runs in the background
	s.wantLine("reconcile --from -6h", exit.OK, note+"$")
	s.wantLine("reconcile --from -6h --strict", exit.Failed, note+".*the range is fully known only from")
	s.wantLine("reconcile --from -30m --strict", exit.OK, `^Checked 1 occurrences [^\n]*\n$`)
}

func TestReconcileCountsAllGapsButPrintsOnlySome(t *testing.T) {
	s := startReal(t)
	var lines strings.Builder
	for i := range jobs.GapsPerPage + 1 {
		fmt.Fprintf(&lines, `{"id": "job-%d", "schedule": {"delay": "0s"}}`+"\n", i)
	}
	s.expect(lines.String(), "jobs import -", exit.OK)
	s.Advance(time.Hour)
	for flag, want := range map[string]int{"": 100, "--limit 1000": 1000, "--limit 1001": 1001, "--limit 0": 1001} {
		report := s.reconciliation("--from -2h "+flag, exit.Failed)
		_, errs, _ := s.run("", words("reconcile --from -2h "+flag)...)
		if len(report.GetGaps()) != want || report.GetStuckCount() != 1001 || strings.Contains(errs, "raise --limit") != (want < 1001) {
			t.Errorf("%q prints %d gaps and counts %d: %s", flag, len(report.GetGaps()), report.GetStuckCount(), errs)
		}
	}
}

func TestReconcileRejectsABadRange(t *testing.T) {
	s := startReal(t)
	for flags, want := range map[string]string{
		"":                              "--from is required",
		"--to -1h":                      "--from is required",
		"--from yesterday":              "--from: ",
		"--from -1h --to 2026-13-01":    "--to: ",
		"--from -1h --to -2h":           "is before from",
		"--from +1h":                    "is in the future",
		"--from 1960-01-01T00:00:00Z":   "must be after 1970",
		"--from -1h --stuck-after soon": "--stuck-after: ",
		"--from -1h --stuck-after 0s":   "carillon: invalid_argument: stuck_after is 0s; it must be 1s to 365 days",
		"--from -1h --limit -1":         "--limit: ",
		"--from -1h job":                "argument",
	} {
		if out := s.wantExit("reconcile "+flags, exit.Usage, "", want); out != "" {
			t.Errorf("%s prints %s", flags, out)
		}
	}
}
