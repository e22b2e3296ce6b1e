package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// logLines returns the lines with the numbers from first to last, each with size bytes of text.
func logLines(first, last uint64, size int) (lines []*storagev1.LogLine) {
	for n := first; n <= last; n++ {
		lines = append(lines, &storagev1.LogLine{Number: n, Text: strings.Repeat("x", size)})
	}
	return lines
}

// addLogs gives some reports lines that overlap those of earlier reports. It draws no random numbers.
func (r *recorder) addLogs(cmd *storagev1.Command) {
	if r.n%3 == 0 {
		return
	}
	n, size := uint64(r.n), 10
	if n%16 == 1 {
		size = bound.MaxLogLineBytes
	}
	for _, h := range cmd.GetHeartbeats().GetItems() {
		h.Logs = logLines(n, n+20, size)
	}
	for _, c := range cmd.GetCompletions().GetItems() {
		c.Logs = logLines(n, n+2, size)
	}
}

// storedLogs describes an execution's logs, as in "1:1-4,9-9 2:1-1" for two attempts, the first with a gap.
func storedLogs(s rows.Reader, id keys.Identity) string {
	var attempts []string
	for _, log := range query.ReadLogIndex(s, id).GetAttempts() {
		var ranges []string
		for lines := query.ReadLogLines(s, id, log, 0); len(lines) > 0; {
			n := 1
			for n < len(lines) && lines[n].Number == lines[n-1].Number+1 {
				n++
			}
			ranges, lines = append(ranges, fmt.Sprintf("%d-%d", lines[0].Number, lines[n-1].Number)), lines[n:]
		}
		attempts = append(attempts, fmt.Sprintf("%d:%s", log.Attempt, strings.Join(ranges, ",")))
	}
	return strings.Join(attempts, " ")
}

func (r restoredShard) expectLogs(e *storagev1.Execution, want string) {
	r.t.Helper()
	if got := storedLogs(r.s, keys.IdentityOf(e)); got != want {
		r.t.Errorf("the logs are %q, want %q", got, want)
	}
}

func (r restoredShard) beatWithLogs(e *storagev1.Execution, lines []*storagev1.LogLine) {
	r.t.Helper()
	r.must(&storagev1.Command{Heartbeats: &storagev1.Heartbeats{Items: []*storagev1.Heartbeat{{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Logs: lines}}}})
}

func (r restoredShard) reportWithLogs(e *storagev1.Execution, outcome string, lines []*storagev1.LogLine) result.Item {
	r.t.Helper()
	_, hint, _ := query.Find(r.s, keys.ExecutionID(e))
	return r.do(reportCommand(&storagev1.Completion{
		ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: outcomes[outcome], HasRetryAfter: true, Hint: hint, Logs: lines,
	})).Items[0]
}

func (r restoredShard) housekeepAfter(ms int64) result.Result {
	r.t.Helper()
	r.now += ms
	return r.must(&storagev1.Command{Housekeep: &storagev1.Housekeep{}})
}

// startOneShot returns a shard with one leased execution.
func startOneShot(t *testing.T, change func(*storagev1.CreateJob)) (restoredShard, *storagev1.Execution) {
	r := newRestorable(t, 1, 0)
	r.createJob("a", &storagev1.Schedule{DelayMs: 1}, change)
	return r, r.fireAfter(1, 1)[0]
}

func (r restoredShard) claimReady() *storagev1.Execution {
	c := &storagev1.Claim{ClaimId: "c", Worker: "w"}
	query.ScanReady(r.s, nil, nil, func(ref result.ReadyRef) bool { c.Picks = append(c.Picks, ref.Key); return false })
	return r.must(&storagev1.Command{Claim: c}).Leases[0]
}

func TestRepeatedLogLinesAreStoredOnce(t *testing.T) {
	r, e := startOneShot(t, nil)
	r.beatWithLogs(e, logLines(1, 3, 10))
	r.entry(r.leader())
	r.beatWithLogs(e, logLines(1, 5, 10))
	r.beatWithLogs(e, logLines(1, 3, 10))
	for _, lines := range [][]*storagev1.LogLine{logLines(4, 7, 10), logLines(6, 7, 10), nil} {
		if item := r.reportWithLogs(e, "succeeded", lines); item.Refusal != nil {
			t.Errorf("a completion with %d lines: %v", len(lines), item.Refusal)
		}
	}
	r.expectLogs(e, "1:1-7")
}

func TestLinesThatTheirCompletionOvertakesAreNotALateAttempt(t *testing.T) {
	r, e := startOneShot(t, nil)
	r.reportWithLogs(e, "succeeded", logLines(1, 3, 10))
	beat := &storagev1.Heartbeat{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Logs: logLines(1, 2, 10)}
	item := r.do(&storagev1.Command{Heartbeats: &storagev1.Heartbeats{Items: []*storagev1.Heartbeat{beat}}}).Items[0]
	if stale := r.m.Meta().StaleTotal; item.Refusal == nil || stale != 0 {
		t.Errorf("the refusal is %v, and %d reports count as stale", item.Refusal, stale)
	}
}

func TestALongLogKeepsItsHeadAndTail(t *testing.T) {
	r, e := startOneShot(t, nil)
	for n := uint64(1); n <= 72; n++ { // eight lines fill a page
		r.beatWithLogs(e, logLines(n, n, 1<<10))
	}
	r.expectLogs(e, "1:1-72")
	r.beatWithLogs(e, logLines(73, 73, 1<<10))
	r.expectLogs(e, "1:1-16,25-73")
	r.beatWithLogs(e, logLines(74, 160, 1<<10))
	r.expectLogs(e, "1:1-16,105-160")
	r.expectRows(keys.KindAttemptLog, 1+bound.LogHeadPages+bound.LogTailPages)
}

func TestLinesBeyondTheLimitsDoNotFailTheAttempt(t *testing.T) {
	r, e := startOneShot(t, nil)
	r.beatWithLogs(e, logLines(1, 1, bound.MaxLogLineBytes))
	r.beatWithLogs(e, logLines(2, 2, bound.MaxLogLineBytes+1))
	if item := r.reportWithLogs(e, "succeeded", logLines(3, 100, 1<<10)); item.State != storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
		t.Errorf("the result is %+v", item)
	}
	r.expectLogs(e, "1:1-1")
}

func TestTheFirstAndLastDeliveriesKeepTheirLogs(t *testing.T) {
	r, e := startOneShot(t, func(c *storagev1.CreateJob) { c.Template.Retry.MaxAttempts = 20 })
	r.reportWithLogs(e, "released", logLines(1, 2, 10))
	for range 7 {
		r.reportWithLogs(r.claimReady(), "failed", logLines(1, 1, 10))
	}
	r.expectLogs(e, "1:1-2 1:1-1 2:1-1 3:1-1 4:1-1 5:1-1 6:1-1 7:1-1")
	r.reportWithLogs(r.claimReady(), "failed", logLines(1, 1, 10))
	r.expectLogs(e, "1:1-2 1:1-1 2:1-1 3:1-1 5:1-1 6:1-1 7:1-1 8:1-1")
	if r.expectRows(keys.KindAttemptLog, 1+bound.MaxKeptLogs); !query.ReadLogIndex(r.s, keys.IdentityOf(e)).AttemptsOmitted {
		t.Error("the index does not say that a log was removed")
	}
}

func TestLinesAfterATimeoutAreStoredWhereverTheExecutionIs(t *testing.T) {
	for _, next := range []string{"retrying", "ready", "leased", "succeeded", "dead"} {
		r, e := startOneShot(t, func(c *storagev1.CreateJob) {
			c.Template.AttemptTimeoutMs, c.Template.Retry = 1000, &storagev1.RetryPolicy{MaxAttempts: 2, FirstDelayMs: 1000, MaxDelayMs: 1000, FactorThousandths: 1000}
		})
		if r.fireAfter(bound.MinuteMS, 0); next != "retrying" {
			r.fireAfter(1000, 0)
		}
		switch next {
		case "leased":
			r.claimReady()
		case "succeeded":
			r.report(r.claimReady(), "succeeded", 0)
		case "dead":
			r.report(r.claimReady(), "final", 0)
		}
		_, hint, _ := query.Find(r.s, keys.ExecutionID(e))
		r.must(reportCommand(&storagev1.Completion{
			ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: outcomes["failed"], Error: executions.ErrorTimedOut, Hint: hint, Logs: logLines(1, 2, 10),
		}))
		r.expectLogs(e, "1:1-2")
		if got, _, _ := query.Find(r.s, keys.ExecutionID(e)); state(got.State) != next || !got.HasLogs || got.Attempts[0].Outcome != storagev1.Outcome_OUTCOME_TIMED_OUT {
			t.Errorf("%s: the execution is %v", next, got)
		}
	}
}

func TestATokenOfAnotherExecutionStoresNoLines(t *testing.T) {
	r, e := startOneShot(t, nil)
	r.createJob("b", &storagev1.Schedule{DelayMs: 1}, nil)
	e.Fencing = r.fireAfter(1, 1)[0].Fencing
	r.reportWithLogs(e, "failed", logLines(1, 1, 10))
	r.expectRows(keys.KindAttemptLog, 0)
}

func TestLogsAreRemovedWithTheirExecution(t *testing.T) {
	for name, c := range map[string]struct {
		outcome string
		// keptMS is a time for which the logs stay, and remove is what ends that.
		keptMS int64
		remove func(restoredShard, *storagev1.Execution)
	}{
		"history": {"succeeded", bound.DefaultRetentionMS - 1, func(r restoredShard, _ *storagev1.Execution) { r.housekeepAfter(bound.DayMS + 1) }},
		"purge": {"final", 1000 * bound.DayMS, func(r restoredShard, e *storagev1.Execution) {
			r.must(&storagev1.Command{PurgeDead: &storagev1.PurgeDead{ExecutionIds: []string{keys.ExecutionID(e)}}})
		}},
		"tenant": {"succeeded", bound.DayMS, func(r restoredShard, _ *storagev1.Execution) {
			r.must(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "t", Version: 1, Deleting: true}})
			r.runTask(storagev1.TaskKind_TASK_KIND_DELETE_TENANT, &storagev1.Filter{Tenant: "t"})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r, e := startOneShot(t, nil)
			r.reportWithLogs(e, c.outcome, logLines(1, 20, 1<<10))
			r.housekeepAfter(c.keptMS)
			r.expectLogs(e, "1:1-20")
			c.remove(r, e)
			r.housekeepAfter(0)
			r.expectRows(keys.KindAttemptLog, 0)
		})
	}
}

func TestAnEntryRemovesABoundedNumberOfLogRows(t *testing.T) {
	const jobs, rowsEach = 150, 9
	r := newRestorable(t, 1, 0)
	for i := range jobs {
		r.createJob(fmt.Sprint("j", i), &storagev1.Schedule{DelayMs: 1}, nil)
	}
	done := &storagev1.Completions{}
	for _, e := range r.fireAfter(1, jobs) {
		done.Items = append(done.Items, &storagev1.Completion{
			ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: outcomes["succeeded"], Logs: logLines(1, 16, bound.MaxLogLineBytes),
		})
	}
	if rows := CommandRows(&storagev1.Command{Completions: &storagev1.Completions{Items: done.Items[:bound.MaxLogBatch]}}); rows != bound.MaxBatch {
		t.Errorf("a full command of reports with lines counts as %d rows", rows)
	}
	r.must(&storagev1.Command{Completions: done})
	r.s.resetCounts()
	if more := r.housekeepAfter(5 * bound.DayMS).More; !more || r.s.dels[keys.KindAttemptLog] > bound.MaxBatch+rowsEach {
		t.Errorf("one entry removed %d rows; more: %t", r.s.dels[keys.KindAttemptLog], more)
	}
	r.housekeepAfter(0)
	r.expectRows(keys.KindAttemptLog, 0)
}

func TestLogsSurviveARestoreAndCountAsStoredBytes(t *testing.T) {
	r := newRestorable(t, 1, 0)
	r.must(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "t", Version: 1, Quota: &storagev1.Quota{MaxStoredBytes: 1 << 20}}})
	r.createJob("a", &storagev1.Schedule{DelayMs: 1}, nil)
	e := r.fireAfter(1, 1)[0]
	r.reportWithLogs(e, "succeeded", logLines(1, 20, 1<<10))
	stored := int64(0)
	if permits.ScanUsage(r.s, func(u result.UsageRef) { stored = u.Usage.StoredBytes }); stored < 20<<10 {
		t.Errorf("the tenant uses %d bytes", stored)
	}
	r.s = restoredRows(t, r.s, r.now)
	checkInvariants(t, r.s)
	r.expectLogs(e, "1:1-20")
}

func TestLinesAreIgnoredBelowTheirLevel(t *testing.T) {
	var hashes []string
	for _, lines := range [][]*storagev1.LogLine{nil, logLines(1, 2, 10)} {
		r := restoredShard{newRecorder(1, bound.AttemptLogLevel-1), t}
		r.createJob("a", &storagev1.Schedule{DelayMs: 1}, nil)
		e := r.fireAfter(1, 1)[0]
		r.beatWithLogs(e, lines)
		r.reportWithLogs(e, "succeeded", lines)
		r.reportWithLogs(e, "succeeded", lines)
		hashes = append(hashes, r.s.hash())
	}
	if len(slices.Compact(hashes)) != 1 {
		t.Error("the lines changed the rows")
	}
}

func TestLogsStayWhileATriggeredExecutionExtendsTheirHistory(t *testing.T) {
	r, e := startOneShot(t, nil)
	r.reportWithLogs(e, "succeeded", logLines(1, 2, 10))
	r.must(&storagev1.Command{TriggerJob: &storagev1.TriggerJob{Tenant: e.Tenant, JobId: e.JobId, Discriminator: "again", Hash: []byte{1}}})
	for range 3 {
		r.housekeepAfter(5 * bound.DayMS)
		if _, _, ok := query.Find(r.s, keys.ExecutionID(e)); !ok {
			t.Fatal("the history is gone")
		}
		r.expectLogs(e, "1:1-2")
	}
	r.reportWithLogs(r.claimReady(), "succeeded", nil)
	r.housekeepAfter(5 * bound.DayMS)
	r.housekeepAfter(2 * bound.HourMS)
	r.expectLogs(e, "")
}
