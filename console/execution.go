package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// executionView is the data of an execution's page.
type executionView struct {
	*v1.Execution
	Status                 badge
	Origin, RunTime, Delay string
	StepLabel              string
	// Explanations say what keeps a pending execution from starting, or what its handler waits for.
	Explanations []explanation
	// AttemptRows are newest first. OmittedAttempts counts those that the server no longer keeps.
	AttemptRows     []attemptRow
	OmittedAttempts uint64
	LastError       errorText
	Logs            logsView
	// Journal is set if the execution has durable steps or signals.
	Journal *journalView
	// Graph is set for a workflow run, which has no attempts or logs of its own.
	Graph *stepGraph
	// Repair is set for a dead letter that the visitor may requeue.
	Repair *repairView
	// CanSkipCleanup is set while a handler cleans up, and for a run that is being cancelled and has unfinished cleanup steps.
	CanSkipCleanup bool

	Protection                               protection
	PayloadValue, ProgressValue, ResultValue storedValue

	IsUnfinished, IsBackfill, HasSucceeded           bool
	CanRetry, CanCancel, CanRequeue, CanStopBackfill bool
}

type attemptRow struct {
	*v1.Attempt
	Status  badge
	RunTime string
	Failure errorText
}

// requestedExecution returns the execution that the parameter "id" names, and makes its tenant the current one. withPayload also
// stands for its progress, result and error text, which may otherwise be redacted.
func (r *request) requestedExecution(withPayload bool) (*v1.Execution, error) {
	get := callRedacted[v1.GetExecutionRequest, v1.GetExecutionResponse]
	if withPayload {
		get = call
	}
	res, err := get(r, r.api.Executions.GetExecution, &v1.GetExecutionRequest{Id: r.value("id"), WithPayload: withPayload, WithSummary: true})
	if connect.CodeOf(err) == connect.CodeNotFound {
		p := problemOf(err)
		p.Hint = "Finished executions are removed at the end of their retention period. " +
			"A job that runs once has no execution while it is paused, and gets a new one when it is rescheduled."
		return nil, p
	}
	if err != nil {
		return nil, err
	}
	r.tenant = res.Execution.Tenant
	return res.Execution, nil
}

func isRun(e *v1.Execution) bool  { return e.StepCount > 0 }
func isStep(e *v1.Execution) bool { return e.Kind == v1.ExecutionKind_EXECUTION_KIND_STEP }

func executionPage(r *request) error {
	e, err := r.requestedExecution(r.in.Header.Get(refreshHeader) == "") // the payload is not in a live part of the page
	if err != nil {
		return err
	}
	download := func(field string) string { return r.link("download", "execution", e.Id, "field", field) }
	canWrite := r.can(access.Write, e.Tenant, e.Queue)
	page := executionView{
		Execution: e, Status: executionOutcome(e), Origin: cmp.Or(originOf(e.Kind), "Schedule"), RunTime: formatElapsed(e.StartTime, e.FinishTime),
		StepLabel:       stepLabel(e),
		Delay:           formatRoughDuration(e.Lateness.AsDuration()),
		OmittedAttempts: e.AttemptsTotal - min(e.AttemptsTotal, uint64(len(e.Attempts))),
		Protection:      r.protectionOf(e.Redacted, e.Tenant, e.Queue),
		PayloadValue:    newStoredValue("Payload", e.Payload, download("payload")),
		ProgressValue:   newOutputValue("Progress", e.Progress, download("progress")),
		ResultValue:     newOutputValue("Result", e.Result, download("result")),
		IsUnfinished:    e.State < v1.ExecutionState_EXECUTION_STATE_SUCCEEDED,
		IsBackfill:      e.Kind == v1.ExecutionKind_EXECUTION_KIND_BACKFILL,
		HasSucceeded:    e.State == v1.ExecutionState_EXECUTION_STATE_SUCCEEDED,
		CanRetry:        canWrite && e.State == v1.ExecutionState_EXECUTION_STATE_RETRYING && e.Suspension == nil,
		CanRequeue:      r.can(access.Operate, e.Tenant, e.Queue) && e.State == v1.ExecutionState_EXECUTION_STATE_DEAD && !isStep(e),
	}
	page.CanCancel = canWrite && page.IsUnfinished && !e.CancelRequested
	page.CanSkipCleanup = canWrite && e.CleanupDeadline != nil
	page.CanStopBackfill = canWrite && page.IsUnfinished && page.IsBackfill
	if page.IsUnfinished && (e.State != v1.ExecutionState_EXECUTION_STATE_LEASED || e.HasJournal) {
		page.Explanations = r.explain(e.JobId, e.Id)
	}
	if isRun(e) {
		page.Graph = loadStepGraph(r, e.Id)
		page.CanSkipCleanup = canWrite && e.CancelRequested && slices.ContainsFunc(page.Graph.Nodes, stepNode.awaitsCleanup)
	}
	if page.CanRequeue {
		page.Repair = loadRepair(r, e, page.Graph)
	}
	hasTimedOut := isRun(e) && strings.HasPrefix(e.Error, "run timed out") // the graph shows a run's other errors
	if e.State == v1.ExecutionState_EXECUTION_STATE_CANCELLED || e.CancelRequested || hasTimedOut {
		page.LastError = errorText{ID: "cancel-reason", Text: e.Error, protection: page.Protection}
	}
	page.AttemptRows, page.Journal = attemptRows(e, page.Protection), loadJournal(r, e)
	if page.Journal.onlyAwaitsRetries() && e.CleanupDeadline == nil {
		page.Status = badge{Label: "Retrying a step", Tone: "warn"}
	}
	if page.Logs, err = logsOf(r, e, page.Protection); err != nil {
		return err
	}
	return r.render("execution", "Execution of "+truncate(140, jobtitle.Of(e.JobSummary, e.JobId)), page)
}

func attemptRows(e *v1.Execution, p protection) (rows []attemptRow) {
	for _, a := range slices.Backward(e.Attempts) {
		row := attemptRow{Attempt: a, Status: badgeOf(a.Outcome).because(attemptReasons[a.Outcome]), RunTime: formatElapsed(a.StartTime, a.EndTime)}
		row.Failure = errorText{ID: fmt.Sprintf("error-%d-%d", a.FencingNumber, a.Outcome), Text: a.Error}.WithCause(a)
		if a.Outcome == v1.Outcome_OUTCOME_SNOOZED && e.HasJournal {
			row.Status.Reason = "The handler began to sleep or wait, which is not a failure."
		} else if a.Outcome != v1.Outcome_OUTCOME_UNSPECIFIED && a.Outcome != v1.Outcome_OUTCOME_SUCCEEDED {
			row.Failure.protection = p
		}
		rows = append(rows, row)
	}
	return rows
}

func (r *request) executionAddress() string { return r.link("execution", "id", r.value("id")) }

func retryExecution(r *request) error {
	if _, err := callRedacted(r, r.api.Backlog.RetryExecution, &v1.RetryExecutionRequest{Id: r.value("id"), IdempotencyKey: r.requestID()}); err != nil {
		return err
	}
	return r.done(r.executionAddress(), "The next attempt starts as soon as a worker is free.")
}

func cancelExecution(r *request) error {
	skipsCleanup := r.value("cleanup") == "skip"
	if skipsCleanup && !r.isConfirmed() {
		return r.confirm(confirmation{
			Title: "Skip the cleanup of this run?", Button: "Skip the cleanup", IsDestructive: true,
			Text: []string{"Its remaining cleanup steps do not run. You may have to do their work by hand."},
		})
	}
	if !r.isConfirmed() {
		e, err := r.requestedExecution(false)
		if err != nil {
			return err
		}
		return r.confirm(confirmation{
			Title: "Cancel this execution?", Button: "Cancel the execution", IsDestructive: true,
			Text: []string{cancelEffect(e) + " The job's other runs are not affected."},
			Facts: withValues([]fact{
				{"Job", e.JobId}, {"Step", stepLabel(e)}, {"Scheduled for", r.formatTime(e.NominalTime.AsTime())},
				{"State", executionOutcome(e).Label}, {"Reason", r.value("reason")},
			}),
		})
	}
	res, err := callRedacted(r, r.api.Executions.CancelExecution, &v1.CancelExecutionRequest{
		Id: r.value("id"), Reason: r.value("reason"), SkipCleanup: skipsCleanup,
	})
	if err != nil {
		return err
	}
	if res.Execution.CleanupDeadline != nil {
		return r.done(r.executionAddress(), "The execution ends when its handler has cleaned up.")
	}
	switch res.Execution.State {
	case v1.ExecutionState_EXECUTION_STATE_RUNNING:
		return r.done(r.executionAddress(), "The run ends when its running steps have stopped.")
	case v1.ExecutionState_EXECUTION_STATE_LEASED:
		return r.done(r.executionAddress(), "The worker is asked to stop.")
	}
	return r.done(r.executionAddress(), "The execution was cancelled.")
}

func cancelEffect(e *v1.Execution) string {
	const effect = "It gets no further attempt. If it is running, its worker is asked to stop."
	switch {
	case isRun(e):
		return "No further step starts, and the workers of running steps are asked to stop. Only cleanup steps still run."
	case isStep(e):
		return effect + " Its step fails, so its workflow run becomes a dead letter."
	case e.HasJournal:
		return effect + " Any unfinished children are cancelled too. If the job has a cleanup timeout, its handler may clean up first."
	}
	return effect
}

func requeueExecution(r *request) error {
	res, err := call(r, r.api.Executions.RequeueDeadLetters, &v1.RequeueDeadLettersRequest{
		ExecutionIds: []string{r.value("id")}, RequestId: r.requestID(), RequestedBy: r.actorName(),
		UseCurrentDefinition: r.value(currentDefinitionField) != "", RepeatSteps: r.form["repeat_step"], Forget: r.form["forget"],
		KeepSteps: r.form["keep_step"], Detach: r.value(detachField) != "",
	})
	if err != nil {
		return err
	}
	if res.Task.DoneCount == 0 {
		return r.done(r.executionAddress(), "Nothing was requeued: the execution is no longer a dead letter, or its job was deleted.")
	}
	if r.value("repeat_step") != "" {
		return r.done(r.executionAddress(), "The run was requeued, and resumes from its repeated and failed steps.")
	}
	if r.value("run") == "true" {
		return r.done(r.executionAddress(), "The run was requeued, and resumes from its failed steps.")
	}
	return r.done(r.executionAddress(), "The execution was requeued with its full number of attempts.")
}
