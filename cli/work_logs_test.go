//go:build unix

package cli

import (
	"context"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// workOnce runs a script for one job under 'carillon work' with the flags, and returns the finished execution and its log.
func workOnce(s realServer, script string, flags ...string) (*carillonv1.Execution, []*carillonv1.LogLine) {
	s.t.Helper()
	id := "job" + strings.ReplaceAll(strings.Join(flags, ""), "=", "-")
	s.must("jobs", "create", "--id", id, "--queue", id, "--max-attempts", "1", "--at", "2025-12-31T23:59:59Z")
	ctx, stop := context.WithCancel(s.t.Context())
	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	working.Go(func() {
		args := slices.Concat([]string{"carillon", "--addr", s.Addr, "work", "--queue", id}, flags, []string{"--", "sh", "-c", script})
		Run(ctx, args, strings.NewReader(""), io.Discard, io.Discard)
		stop()
	})
	e, err := s.Client().WaitJob(ctx, &carillonv1.WaitJobRequest{Id: id})
	if err != nil {
		s.t.Fatal(err)
	}
	res, err := s.Client().GetExecutionLogs(ctx, &carillonv1.GetExecutionLogsRequest{Id: e.Id})
	if err != nil {
		s.t.Fatal(err)
	}
	return e, res.Lines
}

func TestWorkCapturesBothStreamsOnRequest(t *testing.T) {
	s := startReal(t)
	both := []string{"LOG_STREAM_STDERR err", "LOG_STREAM_STDOUT out"}
	for flags, want := range map[string]struct {
		result string
		lines  []string
	}{
		"": {"out", nil}, "--capture-logs": {"out", both}, "--no-result": {"", both}, "--no-result --capture-logs=false": {"", nil},
	} {
		e, lines := workOnce(s, "printf out; echo err >&2", strings.Fields(flags)...)
		var got []string
		for _, line := range lines {
			got = append(got, line.Stream.String()+" "+line.Text)
		}
		if slices.Sort(got); string(e.Result) != want.result || !slices.Equal(got, want.lines) {
			t.Errorf("%q: result %q, lines %q", flags, e.Result, got)
		}
	}
}

func TestAProgramWithHugeOutputSucceedsAndKeepsItsHeadAndTail(t *testing.T) {
	const lineBytes, total = 64, 100 << 20
	testtier.Slow(t)
	e, lines := workOnce(startReal(t), "echo first; yes "+strings.Repeat("x", lineBytes-1)+" | head -c 104857600; echo last", "--no-result")
	accounted := uint64(len(lines))
	for _, line := range lines {
		accounted += line.OmittedBefore
	}
	if e.State != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED || len(e.Result) > 0 || accounted != total/lineBytes+2 {
		t.Fatalf("%s with a result of %d bytes; %d lines are stored or counted as omitted", e.State, len(e.Result), accounted)
	}
	if len(lines) > 2000 || lines[0].Text != "first" || lines[len(lines)-1].Text != "last" {
		t.Errorf("%d lines from %q to %q", len(lines), lines[0].Text, lines[len(lines)-1].Text)
	}
}
