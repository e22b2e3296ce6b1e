package fsm

import (
	"maps"
	"slices"

	"pgregory.net/rapid"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// executionView is what the model predicts about an execution.
type executionView struct {
	state, payload, result   string
	attempt                  uint32
	fencing                  uint64
	deadline, limit, retryAt int64
	cancel                   bool
	reason                   storagev1.DeadReason
}

func (e *modelExecution) view() executionView {
	v := executionView{state: e.state, payload: e.payload, result: e.result, attempt: e.attempt, reason: e.reason}
	switch e.state {
	case "leased":
		v.fencing, v.deadline, v.limit, v.cancel = e.lease.fencing, e.lease.deadline, e.lease.limit, e.cancel
	case "retrying":
		v.retryAt = e.readyAt
	case "running":
		v.cancel = e.cancel
	case "failed":
		v.state = "dead"
	}
	return v
}

func (m *modelTest) viewOfRow(e *storagev1.Execution) executionView {
	payload, _ := rows.Payload(m.s, e.Tenant, e.JobId, e.Incarnation, e.Template)
	v := executionView{
		state: state(e.State), payload: string(payload), result: string(e.Result), attempt: e.Attempt, fencing: e.Fencing, deadline: e.DeadlineMs,
		limit: e.AttemptDeadlineMs, cancel: e.CancelRequested, reason: spec.DeadReason(e),
	}
	if v.state == "retrying" {
		v.retryAt = e.ReadyMs
	}
	return v
}

// check compares the rows with the model and with the events.
func (m *modelTest) check(*rapid.T) {
	if m.checked == m.index {
		return
	}
	m.checked = m.index
	m.followOverdueCleanups()
	m.settle()
	m.followOverdueCleanups() // a child may have resumed its parent
	m.settle()
	m.checkExecutions()
	m.checkSequences()
	for _, j := range m.jobsIn("active", "paused", "exhausted", "deleted") {
		m.checkJob(j)
		m.checkVerdicts(j)
	}
	m.checkCounts()
	m.checkAudit()
	m.checkLogs()
	m.checkJournals()
	checkInvariants(m.t, m.s)
	m.events.compare(m.t, m.s)
}

func (m *modelTest) checkExecutions() {
	rows, _ := query.ListExecutions(m.s, &storagev1.Selection{}, nil, 1<<20, 1<<20)
	rows = slices.DeleteFunc(rows, func(e *storagev1.Execution) bool { return e.State == storagev1.ExecutionState_EXECUTION_STATE_WAITING })
	listed := make(map[keys.Identity]executionView, len(rows))
	for _, row := range rows {
		listed[keys.IdentityOf(row)] = m.viewOfRow(row)
	}
	// Steps that have ended are listed only with their runs.
	stored := slices.DeleteFunc(m.executionsIn(storedStates...), func(e *modelExecution) bool { return e.run != nil && !e.isLive() })
	for _, e := range stored {
		got, want := listed[e.id], e.view()
		if got.payload, got.result = want.payload, want.result; got != want { // a list leaves these out
			m.t.Fatalf("execution %s is listed as %+v, but the model has %+v", showIdent(e.id), got, want)
		}
		delete(listed, e.id)
		if e.found != want {
			e.found = m.viewOfRow(m.find(e))
			expectEqual(m, showIdent(e.id), e.found, want)
		}
		if e.progress != nil {
			m.checkRun(e)
		}
	}
	if len(listed) > 0 {
		m.t.Fatalf("executions beyond the model's: %+v", listed)
	}
	expectEqual(m, "executions", len(rows), len(stored))
}

func (m *modelTest) find(e *modelExecution) *storagev1.Execution {
	row, _, ok := query.Find(m.s, e.id.String())
	if !ok {
		m.t.Fatalf("execution %s is not found, but the model has %+v", showIdent(e.id), e.view())
	}
	return row
}

func (m *modelTest) checkJob(j *modelJob) {
	v, ok := query.GetJob(m.s, "t", j.id)
	want := j.state
	if j.oneShot && !j.waiting && want == "active" {
		want = "exhausted"
	}
	if !ok || jobState(v.State) != want || v.Job.Incarnation != j.inc || v.Job.Schedule.AtMs != j.at {
		m.t.Fatalf("job %s is %s, %v, but the model has %+v", j.id, jobState(v.State), v.Job, j)
	}
}

// checkVerdicts holds the history of a recurring job against the verdicts of the model.
func (m *modelTest) checkVerdicts(j *modelJob) {
	if j.oneShot {
		return
	}
	got := map[int64]string{}
	h := query.ReadHistory(m.s, "t", j.id, nil, 1<<20)
	for _, e := range h.Executions {
		if e.Incarnation == j.inc && e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE {
			got[e.NominalMs] = "execution"
		}
	}
	for n, v := range j.verdicts {
		if v == "purged" {
			continue
		}
		if v == "execution" {
			if got[n] != v {
				m.t.Fatalf("job %s: no execution of %s", j.id, show(n))
			}
			delete(got, n)
			continue
		}
		covered := 0
		for _, r := range h.Verdicts {
			if r.FromMs <= n && n <= r.ToMs {
				covered++
			}
		}
		if covered == 0 || got[n] != "" {
			m.t.Fatalf("job %s: %s is covered by %d ranges and %q", j.id, show(n), covered, got[n])
		}
	}
	if len(got) != 0 {
		m.t.Fatalf("job %s: executions beyond the model's: %v", j.id, got)
	}
}

func (m *modelTest) checkCounts() {
	meta := m.m.Meta()
	expectEqual(m, "level", meta.Level, m.level)
	expectEqual(m, "jobs", int(meta.Jobs), len(m.existingJobs()))
	expectEqual(m, "timeouts", meta.TimedOutTotal, m.timeouts)
	expectEqual(m, "running workflows", int(meta.Running), len(m.executionsIn("running")))
	metered := false
	permits.ScanUsage(m.s, func(u result.UsageRef) {
		metered = true
		expectEqual(m, "usage of ready executions", int(u.Usage.ReadyExecutions), len(m.executionsIn("ready")))
	})
	expectEqual(m, "metering", metered, m.metered)
}

func (m *modelTest) checkAudit() {
	got := map[byte]modelAudit{}
	err := query.ScanAudit(m.s, []byte{keys.KindAudit}, []byte{keys.KindAudit + 1}, func(_ []byte, rec *storagev1.AuditRecord) bool {
		got[rec.Id[0]] = modelAudit{rec.Actor, rec.Outcome, rec.Count}
		return true
	})
	if err != nil || !maps.Equal(got, m.audit) {
		m.t.Fatalf("the audit log is %v (error: %v), but the model has %v", got, err, m.audit)
	}
}
