package fsm

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// timedShard is a script whose create and queue lines also take timeout= and elapsed=. Its line "enforce" is a
// heartbeat of a worker that enforces the timeout.
type timedShard struct{ *script }

func newTimedShard(t *testing.T, lines ...string) timedShard {
	s := timedShard{newScript(t)}
	s.run(lines...)
	return s
}

// run runs lines and returns their output.
func (s timedShard) run(lines ...string) string {
	s.t.Helper()
	var out strings.Builder
	for _, line := range lines {
		switch a := parseArgs(s.t, line); a.cmd {
		case "create":
			cmd := commands[a.cmd](s.script, a)
			t := cmd.CreateJobs.Items[0].Template
			t.AttemptTimeoutMs, t.Retry.MaxElapsedMs = a.dur("timeout", 0), a.dur("elapsed", 0)
			t.Retry.StrictMaxElapsed = a.has("strict")
			s.apply(cmd)
		case "queue":
			cmd := commands[a.cmd](s.script, a)
			cmd.PutQueue.AttemptTimeoutMs = a.dur("timeout", 0)
			s.apply(cmd)
		case "enforce":
			cmd := commands["heartbeat"](s.script, a)
			cmd.Heartbeats.Items[0].WorkerEnforcesTimeout = true
			s.apply(cmd)
		default:
			s.line(&out, line)
		}
	}
	return out.String()
}

// expect runs a line and checks that its output contains each of the texts.
func (s timedShard) expect(line string, texts ...string) {
	s.t.Helper()
	out := s.run(line)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			s.t.Fatalf("%s: want %q in\n%s", line, text, out)
		}
	}
}

const fireAndClaim = "advance now=1s demand=w:q:1"

func TestAttemptTimesOutDespiteHeartbeats(t *testing.T) {
	s := newTimedShard(t, "create at=1s lease=10s timeout=15s attempts=2 max-lost=1", fireAndClaim)
	s.expect("heartbeat lease=1 now=5s", "until 15s")
	s.expect("heartbeat lease=1 now=14s extend=1h", "until 16s")
	s.run("advance now=15.9s")
	s.expect("executions", "leased")
	s.run("advance now=16s")
	s.expect("executions", `retrying, attempt 1 at 17s, error "attempt timed out after 15s"`, "1s to 16s: timed_out")
	s.expect("heartbeat lease=1", "the lease has ended")
	s.expect("complete lease=1", "no longer valid")
	s.run("advance now=17s demand=w:q:1", "heartbeat lease=2 now=26s", "advance now=32s")
	s.expect("executions", `dead, attempt 2, error "attempt timed out after 15s"`)
	s.expect("events", "16s timed_out job\n16s retrying job", "32s timed_out job\n32s dead job")
	if n := s.m.Totals(); n.TimedOut != 2 || n.Lost+n.Failed+n.DeadPoisoned != 0 || n.Retried != 1 {
		t.Errorf("totals %+v", n)
	}
}

func TestTimeoutIsTheJobsOrElseTheQueuesWhenClaimed(t *testing.T) {
	s := newTimedShard(t, "queue timeout=5s", "create id=own at=1s timeout=20s", "create id=plain at=1s", "create id=free at=1s queue=other")
	s.expect("advance now=1s demand=w:q+other:3",
		"own/1/s@1s to w, attempt 1, until 21s", "plain/2/s@1s to w, attempt 1, until 6s", "free/3/s@1s to w, attempt 1, until 31s")
	s.run("queue version=2", "restart", "advance now=6s")
	s.expect("executions id=plain", "timed out after 5s")
	s.expect("advance now=7s demand=w:q:1", "attempt 2, until 37s")
}

func TestTimeLimitsHaveNoEffectAtLevel1(t *testing.T) {
	s := timedShard{newScriptAt(t, 1)}
	s.run("create at=1s timeout=5s elapsed=1s first=1m")
	s.expect(fireAndClaim, "until 31s")
	s.expect("complete lease=1 outcome=failed now=10s", "retrying")
}

func TestLeaseThatExpiresBeforeTheTimeoutIsLost(t *testing.T) {
	s := newTimedShard(t, "create at=1s lease=10s timeout=11s", fireAndClaim, "advance now=1m")
	s.expect("executions", "lost, then ready")
}

func TestTimeoutEndsACancelledExecution(t *testing.T) {
	s := newTimedShard(t, "create at=1s timeout=5s", fireAndClaim, "cancel lease=1 reason=stop", "advance now=6s")
	s.expect("executions", `cancelled, attempt 1, error "stop"`, "timed_out, then cancelled")
}

func TestTimeoutUnblocksAJobThatSkipsOverlaps(t *testing.T) {
	s := newTimedShard(t, "create every=1h overlap=skip lease=1h timeout=90m attempts=1", "advance now=1h demand=w:q:1",
		"heartbeat lease=1 now=110m")
	if out := s.run("advance now=2h demand=w:q:1"); strings.Contains(out, "lease 2") {
		t.Fatalf("the job was not blocked:\n%s", out)
	}
	s.run("heartbeat lease=1 now=149m", "advance now=150m")
	s.expect("advance now=3h demand=w:q:1", "lease 2: job/1/s@3h0m0s")
}

func TestFailureCausedByTheTimeoutIsRecordedAsTimedOut(t *testing.T) {
	for report, want := range map[string]string{
		"outcome=failed error=broken now=5.999s": `error "broken"`,
		"outcome=failed error=aborted now=6s":    `error "attempt timed out after 5s: aborted"`,
		"outcome=final error=broken now=6s":      "failed_final, then dead",
		"now=6s":                                 "succeeded",
	} {
		s := newTimedShard(t, "create at=1s timeout=5s", fireAndClaim)
		s.expect("complete lease=1 "+report, s.run("complete lease=1 "+report))
		s.expect("executions", want)
	}
}

func TestResultSurvivesAnOutageAcrossTheTimeout(t *testing.T) {
	for name, outage := range map[string][]string{
		"leader change": {"leader now=1m", "advance"},
		"stall":         {"advance now=1m resumed=1m"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTimedShard(t, "create at=1s timeout=5s", "create id=hangs at=1s timeout=5s", "advance now=1s demand=w:q:2")
			s.run(outage...)
			s.run("advance now=69s resumed=1m")
			s.expect("complete lease=2 resumed=1m", "succeeded")
			s.run("advance now=70s resumed=1m")
			s.expect("executions id=hangs", "timed_out")
		})
	}
}

func TestAttemptWhoseWorkerEnforcesTheTimeoutEndsWithItsLease(t *testing.T) {
	s := newTimedShard(t, "create at=1s lease=10s timeout=2s", fireAndClaim, "enforce lease=1", "advance now=10s")
	s.expect("heartbeat lease=1", "until 20s")
	s.run("leader now=1m", "advance now=69s")
	s.expect("executions", "leased")
	s.run("advance now=70s")
	s.expect("executions", "timed_out")
}

func TestRepeatedOutagesDoNotDisableTheTimeout(t *testing.T) {
	s := newTimedShard(t, "create at=1s timeout=5s", fireAndClaim, "leader now=5s", "advance now=6s")
	s.expect("heartbeat lease=1 now=7s", "until 15s")
	s.run("leader now=12s", "heartbeat lease=1 now=13s", "advance now=15s")
	s.expect("executions", "1s to 15s: timed_out")
}

func TestMaxElapsedEndsRetries(t *testing.T) {
	const dead = `dead, attempt 1, error "no retry within retry.max_elapsed (20s): `
	for _, c := range []struct{ job, end, want string }{
		{"first=10s", "complete lease=1 outcome=failed error=x now=11s", "retrying, attempt 1 at 21s"},
		{"first=10s", "complete lease=1 outcome=failed error=x now=11.001s", dead + `x"`},
		{"first=1s", "complete lease=1 outcome=failed error=x retry-after=1m", dead + `x"`},
		{"first=10s timeout=15s", "advance now=16s", dead + `attempt timed out after 15s"`},
		{"lease=20s", "advance now=21s", "ready, attempt 1"},
		{"lease=21s", "advance now=22s", dead + `lease lost"`},
		{"first=1s", "complete lease=1 outcome=snoozed until=1h", "retrying, attempt 1 at 1h"},
	} {
		s := newTimedShard(t, "create at=1s elapsed=20s "+c.job, fireAndClaim, c.end)
		s.expect("executions", c.want)
	}
}

func TestAWorkerThatCannotStopItsProgramLosesTheAttemptAfterAnHour(t *testing.T) {
	s := newTimedShard(t, "create at=1s lease=30m timeout=15s attempts=1", fireAndClaim)
	for _, now := range []string{"2s", "25m", "50m", "75m"} {
		s.run("advance now="+now, "enforce lease=1")
		s.expect("executions", "leased")
	}
	s.run("advance now=81m")
	s.expect("executions", "attempt timed out")
}

func TestStrictMaxElapsedStopsARetryThatWaitedTooLong(t *testing.T) {
	const dead = `dead, attempt 1, error "no retry within retry.max_elapsed (20s): x"`
	for _, c := range []struct{ option, claimAt, want string }{
		{"", "1h", "leased, attempt 2"},
		{"strict", "21s", "leased, attempt 2"},
		{"strict", "21.001s", dead},
	} {
		for _, meanwhile := range []string{"advance now=2.5s", "advance now=5s"} { // it is still a timer, or already ready
			s := newTimedShard(t, "create at=1s elapsed=20s "+c.option, fireAndClaim, "complete lease=1 outcome=failed error=x now=2s", meanwhile)
			s.run("advance now="+c.claimAt, "claim")
			s.expect("executions", c.want)
		}
	}
}

func TestAReleaseAfterAStrictMaxElapsedReportsTheDeadLetter(t *testing.T) {
	s := newTimedShard(t, "create at=1s elapsed=20s strict", fireAndClaim, "complete lease=1 outcome=failed now=2s", "advance now=5s", "claim")
	s.expect("complete lease=2 outcome=released now=22s", "dead")
}

func TestMaxElapsedCountsFromTheFirstAttemptAfterAReleaseOrRequeue(t *testing.T) {
	s := newTimedShard(t, "create at=1s elapsed=20s attempts=9", fireAndClaim, "complete lease=1 outcome=released", "claim now=1m")
	s.expect("complete lease=2 outcome=failed", "retrying")
	s.run("advance now=70s demand=w:q:1", "complete lease=3 outcome=released", "claim")
	s.expect("complete lease=4 outcome=failed now=79s", "dead")
	s.run("requeue lease=4 now=1h", "claim now=2h")
	s.expect("complete lease=5 outcome=failed", "retrying")
}

func TestAWorkersOwnReportOfARecordedTimeoutIsNotLate(t *testing.T) {
	s := newTimedShard(t, "create at=1s timeout=5s attempts=1", fireAndClaim, "advance now=6s")
	dead, _ := query.ListExecutions(s.s, selectState("t", storagev1.ExecutionState_EXECUTION_STATE_DEAD), nil, 1, 10)
	id := keys.ExecutionID(dead[0])
	_, hint, _ := query.Find(s.s, id)
	for _, c := range []struct {
		message string
		stale   uint64
	}{{executions.ErrorTimedOut + ": killed", 0}, {"another failure", 1}} {
		s.apply(&storagev1.Command{Completions: &storagev1.Completions{Items: []*storagev1.Completion{
			{ExecutionId: id, Fencing: 1, Outcome: storagev1.Outcome_OUTCOME_FAILED, Error: c.message, Hint: hint},
		}}})
		if got := s.m.Meta().StaleTotal; got != c.stale {
			t.Errorf("after %q, %d reports were stale", c.message, got)
		}
	}
}
