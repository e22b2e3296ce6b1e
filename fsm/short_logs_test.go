package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestAShortLogCostsNoKeyWrite(t *testing.T) {
	var writes []int
	for _, lines := range [][]*storagev1.LogLine{nil, logLines(1, 3, 40)} {
		r, e := startOneShot(t, nil)
		r.s.resetCounts()
		r.reportWithLogs(e, "succeeded", lines)
		n := 0
		for kind := range 256 {
			n += r.s.puts[byte(kind)] + r.s.dels[byte(kind)]
		}
		writes = append(writes, n)
		if lines != nil {
			r.expectLogs(e, "1:1-3")
		}
	}
	if writes[0] == 0 || writes[1] != writes[0] {
		t.Errorf("a completion wrote %d keys without lines, and %d with them", writes[0], writes[1])
	}
}

func TestALogGetsRowsOfItsOwnBeyondTheLimitOfAShortLog(t *testing.T) {
	overhead := (&storagev1.LogPage{Lines: logLines(1, 1, 1000)}).SizeVT() - 1000
	for size, rows := range map[int]int{bound.ShortLogBytes: 0, bound.ShortLogBytes + 1: 2} {
		r, e := startOneShot(t, nil)
		r.reportWithLogs(e, "succeeded", logLines(1, 1, size-overhead))
		r.expectLogs(e, "1:1-1")
		r.expectRows(keys.KindAttemptLog, rows)
	}
}

func TestAShortLogCanBeReadAfterALine(t *testing.T) {
	r, e := startOneShot(t, nil)
	r.beatWithLogs(e, logLines(1, 3, 10))
	log := query.ReadLogIndex(r.s, keys.IdentityOf(e)).Attempts[0]
	if lines := query.ReadLogLines(r.s, keys.IdentityOf(e), log, 2); len(lines) != 1 || lines[0].Number != 3 || log.LastLine != 3 {
		t.Errorf("the lines after the second are %v, and the last has the number %d", lines, log.LastLine)
	}
	if lines := query.ReadLogLines(r.s, keys.IdentityOf(e), log, 0); len(lines) != 3 {
		t.Errorf("the log then has %d lines", len(lines))
	}
}

func TestAShortLogMovesToPagesWhenAnotherAttemptLogs(t *testing.T) {
	r, e := startOneShot(t, func(c *storagev1.CreateJob) { c.Template.Retry.MaxAttempts = 3 })
	r.reportWithLogs(e, "failed", logLines(1, 2, 10))
	r.expectRows(keys.KindAttemptLog, 0)
	r.reportWithLogs(r.claimReady(), "succeeded", logLines(1, 1, 10))
	r.expectLogs(e, "1:1-2 2:1-1")
	r.expectRows(keys.KindAttemptLog, 3)
}

func TestAShortLogThatGrowsAfterItsExecutionHasEndedExpiresWithIt(t *testing.T) {
	r, e := startOneShot(t, nil)
	r.reportWithLogs(e, "succeeded", logLines(1, 2, 10))
	r.reportWithLogs(e, "succeeded", logLines(2, 3, 10))
	r.expectLogs(e, "1:1-3")
	r.expectRows(keys.KindAttemptLog, 2)
	r.housekeepAfter(bound.DefaultRetentionMS + bound.DayMS)
	r.housekeepAfter(0)
	r.expectRows(keys.KindAttemptLog, 0)
}

func TestShortLogsHaveRowsOfTheirOwnBelowTheirLevel(t *testing.T) {
	r := restoredShard{newRecorder(1, bound.ShortLogLevel-1), t}
	r.createJob("a", &storagev1.Schedule{DelayMs: 1}, nil)
	e := r.fireAfter(1, 1)[0]
	r.reportWithLogs(e, "succeeded", logLines(1, 2, 10))
	r.expectLogs(e, "1:1-2")
	r.expectRows(keys.KindAttemptLog, 2)
}

func TestUndeleteRestoresAShortLog(t *testing.T) {
	for name, mistake := range mistakes {
		for _, outcome := range []string{"succeeded", "final", "snoozed"} {
			t.Run(name+"/"+outcome, func(t *testing.T) {
				r := newOrderingShard(t)
				r.createJob("a", &storagev1.Schedule{}, nil)
				e := r.expectLeases("a")[0]
				r.reportWithLogs(e, outcome, logLines(1, 2, 10))
				parts := r.backUp()
				mistake(r)
				r.undelete("RESTORED", parts...)
				r.expectLogs(e, "1:1-2")
			})
		}
	}
}

func TestDeletingATenantRemovesTheShortLogOfARunningExecution(t *testing.T) {
	r := newOrderingShard(t)
	r.createJob("a", &storagev1.Schedule{}, nil)
	e := r.expectLeases("a")[0]
	r.beatWithLogs(e, logLines(1, 2, 10))
	r.wipeTenant()
	r.expectState(keys.IdentityOf(e).String(), "leased")
	r.expectLogs(e, "")
}

func TestTheRecordOfARetryDoesNotKeepAShortLog(t *testing.T) {
	r, e := startOneShot(t, func(c *storagev1.CreateJob) { c.Template.Retry.MaxAttempts = 3 })
	r.reportWithLogs(e, "failed", logLines(1, 2, 10))
	_, hint, _ := query.Find(r.s, keys.ExecutionID(e))
	r.must(&storagev1.Command{RetryExecution: &storagev1.RetryExecution{ExecutionId: keys.ExecutionID(e), IdempotencyKey: "k", Hint: hint}})
	r.expectLogs(e, "1:1-2")
	if recorded := query.RetryResult(r.s, keys.IdentityOf(e), "k"); !recorded.GetHasLogs() || recorded.ShortLog != nil {
		t.Errorf("the record, which outlives a purge and its tenant, is %v", recorded)
	}
}
