package rpc

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func numberedLines(numbers ...uint64) (lines []*carillonv1.LogLine) {
	for _, n := range numbers {
		lines = append(lines, &carillonv1.LogLine{Number: n, Text: fmt.Sprint("line ", n)})
	}
	return lines
}

func (s *scene) sendLogs(ctx context.Context, lease *carillonv1.Lease, lines []*carillonv1.LogLine) error {
	_, err := s.HeartbeatExecution(ctx, &carillonv1.HeartbeatExecutionRequest{Id: lease.ExecutionId, LeaseToken: lease.LeaseToken, Logs: lines})
	return err
}

func (s *scene) failWithLogs(lease *carillonv1.Lease, lines []*carillonv1.LogLine) {
	must(s.Complete(s.t.Context(), &carillonv1.CompleteRequest{Items: []*carillonv1.CompleteItem{{
		ExecutionId: lease.ExecutionId, LeaseToken: lease.LeaseToken, Logs: lines,
		Outcome: &carillonv1.CompleteItem_Failed{Failed: &carillonv1.Failed{}},
	}}}))
}

// wantLogs expects lines written as ATTEMPT.NUMBER, with the omitted count before them in parentheses.
func (s *scene) wantLogs(req *carillonv1.GetExecutionLogsRequest, want string) *carillonv1.GetExecutionLogsResponse {
	s.t.Helper()
	res := must(s.services.executions.GetExecutionLogs(s.t.Context(), req))
	var got []string
	for _, line := range res.Lines {
		if line.OmittedBefore > 0 {
			got = append(got, fmt.Sprintf("(%d)", line.OmittedBefore))
		}
		got = append(got, fmt.Sprintf("%d.%d", line.Attempt, line.Number))
	}
	if strings.Join(got, " ") != want {
		s.t.Errorf("%v: got %q, want %q", req, got, want)
	}
	return res
}

func TestLogsAreSelectedByAttemptTailAndCursor(t *testing.T) {
	type request = carillonv1.GetExecutionLogsRequest
	s := newJobScene(t, bound.MaxLevel)
	first := s.claimOne(&carillonv1.JobSpec{})
	id := first.ExecutionId
	if res := s.wantLogs(&request{Id: id, Attempt: 1}, ""); res.Finished || s.execution(id).HasLogs {
		t.Errorf("before the first line: %v", res)
	}
	s.failWithLogs(first, numberedLines(1, 2, 5))
	s.b.pass(60_000)
	second := s.claimAll()[0]
	must(0, s.sendLogs(t.Context(), second, numberedLines(1, 2)))

	all := s.wantLogs(&request{Id: id}, "1.1 1.2 (2) 1.5 2.1 2.2")
	s.wantLogs(&request{Id: id, Tail: 3}, "(4) 1.5 2.1 2.2")
	one, two := s.wantLogs(&request{Id: id, Attempt: 1}, "1.1 1.2 (2) 1.5"), s.wantLogs(&request{Id: id, Attempt: 2, Tail: 9}, "2.1 2.2")
	if all.Finished || !one.Finished || two.Finished || !s.execution(id).HasLogs {
		t.Errorf("finished: %t for all, %t and %t for the attempts", all.Finished, one.Finished, two.Finished)
	}

	s.failWithLogs(first, numberedLines(5, 6))
	must(0, s.sendLogs(t.Context(), second, numberedLines(2, 4)))
	next := s.wantLogs(&request{Id: id, Cursor: all.Cursor}, "1.6 (1) 2.4")
	must(s.finish(second, &carillonv1.Succeeded{}))
	if last := s.wantLogs(&request{Id: id, Cursor: next.Cursor}, ""); !last.Finished || last.Cursor != next.Cursor {
		t.Errorf("at the end: %v", last)
	}

	for _, cursor := range []string{"!", "AQ", "gA", strings.Repeat("AQEB", 200)} {
		wantViolation(t, answered(errorAlone(s.services.executions.GetExecutionLogs(t.Context(), &request{Id: id, Cursor: cursor}))), "cursor")
	}
	wantCode(t, errorAlone(s.services.executions.GetExecutionLogs(t.Context(), &request{Id: "default~none~1~s~1"})), connect.CodeNotFound)
}

func TestOversizedLogsAreCutToTheirLimits(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{})
	var lines []*carillonv1.LogLine
	for n := range uint64(1000) {
		lines = append(lines, &carillonv1.LogLine{Number: n + 1, Text: strings.Repeat("x", 4096+int(n%2))})
	}
	s.failWithLogs(lease, lines)
	res := s.wantLogs(&carillonv1.GetExecutionLogsRequest{Id: lease.ExecutionId},
		"1.1 1.2 1.3 1.4 (984) 1.989 1.990 1.991 1.992 1.993 1.994 1.995 1.996 1.997 1.998 1.999 1.1000")
	for _, line := range res.Lines {
		if len(line.Text) != 4096 || line.Time.AsTime().UnixMilli() != s.b.NowMS() {
			t.Fatalf("line %d has %d bytes and time %s", line.Number, len(line.Text), line.Time.AsTime())
		}
	}
}

func TestLinesThatCannotBeStoredAreDroppedWithAWarning(t *testing.T) {
	for _, c := range []struct {
		full          string
		lines         []*carillonv1.LogLine
		outcome, says string
	}{
		{"", numberedLines(0), "misnumbered", "at least 1"},
		{"", numberedLines(2, 2), "misnumbered", "increase"},
		{"the disk is full", numberedLines(1), "storage_full", "the disk is full"},
	} {
		s, counted := newJobScene(t, bound.MaxLevel), ""
		s.services.workers.Logs.StorageFull = func(uint32, string) string { return c.full }
		s.services.workers.Logs.Count = func(outcome string, _ int) { counted = outcome }
		lease := s.claimOne(&carillonv1.JobSpec{})
		s.wantWarning(s.step(func(ctx context.Context) error { return s.sendLogs(ctx, lease, c.lines) }), "logs_dropped", c.says)
		if counted != c.outcome || s.execution(lease.ExecutionId).HasLogs {
			t.Errorf("%s: counted as %q", c.outcome, counted)
		}
	}
}

func TestReadingLogsNeedsPermissionToReadPayloadsAndIsAudited(t *testing.T) {
	g := newGuardedScene(t)
	lease := g.claimOne(&carillonv1.JobSpec{Tenant: "acme"})
	must(0, g.sendLogs(t.Context(), lease, numberedLines(1)))
	call := "GET /v1/executions/" + lease.ExecutionId + "/logs"
	for _, caller := range []string{"viewer", "producer", "worker2"} {
		if body := g.as(caller, call, "", 403); strings.Contains(body, "line 1") {
			t.Errorf("%s sees %s", caller, body)
		}
	}
	g.records = nil
	g.as("reader", call+"?attempt=2", "", 200)
	shows(t, g.as("reader", call, "", 200), "line 1")
	if len(g.records) != 1 || !slices.ContainsFunc(g.records, func(r string) bool { return strings.Contains(r, "GetExecutionLogs") }) {
		t.Errorf("audit records: %q", g.records)
	}
}
