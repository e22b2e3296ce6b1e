package console

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestOccurrencesAreExplainedInPlainWords(t *testing.T) {
	now := time.Date(2026, 3, 8, 12, 0, 0, 0, time.UTC)
	past, future := timestamppb.New(now.Add(-time.Hour)), timestamppb.New(now.Add(time.Hour))
	const succeeded = v1.ExecutionState_EXECUTION_STATE_SUCCEEDED
	for _, c := range []struct {
		o             *v1.Occurrence
		label, reason string
	}{
		{&v1.Occurrence{Time: past, Verdict: v1.Verdict_VERDICT_SKIPPED, Why: "gap"}, "Skipped", "daylight saving time"},
		{&v1.Occurrence{Time: past, Verdict: v1.Verdict_VERDICT_SKIPPED, Why: "paused"}, "Skipped", "was paused"},
		{&v1.Occurrence{Time: past, Verdict: v1.Verdict_VERDICT_SKIPPED, Why: "novel"}, "Skipped", "reason is novel"},
		{&v1.Occurrence{Time: future, Verdict: v1.Verdict_VERDICT_SKIPPED, Why: "excluded"}, "Will be skipped", "excludes"},
		{&v1.Occurrence{Time: past, Verdict: v1.Verdict_VERDICT_COALESCED}, "Coalesced", "only the latest"},
		{&v1.Occurrence{Time: past, Verdict: v1.Verdict_VERDICT_QUEUED}, "Queued", "overlap policy"},
		{&v1.Occurrence{Time: past, Verdict: v1.Verdict_VERDICT_WAITING, Why: "paused"}, "Paused", "when the pause ends"},
		{&v1.Occurrence{Time: past, Verdict: v1.Verdict_VERDICT_WAITING}, "Waiting", "Jitter"},
		{&v1.Occurrence{Time: future, Verdict: v1.Verdict_VERDICT_WAITING}, "Waiting", "not due"},
		{&v1.Occurrence{Time: past, Verdict: v1.Verdict_VERDICT_LATE, State: succeeded}, "Succeeded", "made up for it"},
		{&v1.Occurrence{Time: past, Verdict: v1.Verdict_VERDICT_FIRED, State: succeeded, Lateness: durationpb.New(time.Minute)}, "Succeeded", "1 min late"},
		{&v1.Occurrence{Time: past, Verdict: v1.Verdict_VERDICT_FIRED, State: v1.ExecutionState_EXECUTION_STATE_DEAD, Why: "restored"}, "Dead", "backup"},
	} {
		if got := occurrenceOutcome(c.o, now); got.Label != c.label || !strings.Contains(got.Reason, c.reason) {
			t.Errorf("%v: %+v", c.o, got)
		}
	}
	for number, name := range v1.Outcome_name {
		if badgeOf(v1.Outcome(number)).Label == "" {
			t.Errorf("%s has no label", name)
		}
	}
}
