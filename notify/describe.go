package notify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var (
	// failurePause matches the reason that the state machine gives for pause_after_failures, which its golden logs fix.
	failurePause = regexp.MustCompile(`^paused after \d+ failures in a row$`)
	// processID matches what follows the host in a worker's default name.
	processID = regexp.MustCompile(`-\d+$`)
)

func isPausedByFailures(job *carillonv1.Job) bool {
	return job.GetState() == carillonv1.JobState_JOB_STATE_PAUSED && failurePause.MatchString(job.GetPauseReason())
}

// blocksOnFailure reports whether a dead letter of the job stops its sequence.
func blocksOnFailure(job *carillonv1.Job) bool {
	return job.GetSequenceKey() != "" && job.GetState() != carillonv1.JobState_JOB_STATE_DELETED &&
		job.GetSequenceOnFailure() != carillonv1.SequenceOnFailure_SEQUENCE_ON_FAILURE_CONTINUE
}

func isInaccessible(err error) bool {
	return errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrPermissionDenied)
}

func pageURL(console, page, tenant, id string) string {
	return console + page + "?" + url.Values{"id": {id}, "tenant": {tenant}}.Encode()
}

// getJob returns a job, or only the given fields if it has been removed or may not be read.
func (n *Notifier) getJob(ctx context.Context, tenant, queue, id string) (*carillonv1.Job, error) {
	job, err := n.client.GetJob(ctx, &carillonv1.GetJobRequest{Tenant: tenant, Id: id, WithSummary: true})
	if isInaccessible(err) {
		return &carillonv1.Job{Id: id, Tenant: tenant, Queue: queue}, nil
	}
	return job, err
}

// describe completes an incident's message with what the server lets this notifier read, and what its recipients may see.
func (n *Notifier) describe(ctx context.Context, in *incident, m *Message) error {
	if !in.HasTitles && !m.isAboutFailure() {
		return nil
	}
	for _, id := range m.Jobs {
		title, err := n.listedTitle(ctx, in, id)
		if err != nil {
			return err
		}
		m.titles = append(m.titles, title)
	}
	if !n.mayShow(in, m.JobID) {
		if m.isAboutFailure() {
			m.Error = "(hidden, because these jobs have different recipients)"
		}
		return nil
	}
	job, err := n.getJob(ctx, m.Tenant, m.Queue, m.JobID)
	if err != nil {
		return err
	}
	m.title, m.origin = jobtitle.OfJob(job), jobtitle.Origin(job)
	if m.Kind == Failed && isPausedByFailures(job) {
		m.pause = job.GetPauseReason()
	}
	if !m.isAboutFailure() {
		return nil
	}
	return n.addExecution(ctx, m, job)
}

// listedTitle returns the entry for one of the jobs that share a message.
func (n *Notifier) listedTitle(ctx context.Context, in *incident, id string) (string, error) {
	if !n.mayShow(in, id) {
		return id, nil
	}
	job, err := n.getJob(ctx, in.Tenant, in.Queue, id)
	title := shortTitle(jobtitle.OfJob(job))
	switch {
	case isPausedByFailures(job):
		title += " (paused)"
	case in.Kind == Failed && blocksOnFailure(job):
		title += " (blocks sequence " + oneLine(job.GetSequenceKey()) + ")"
	}
	return title, err
}

// addExecution fills in the details of the attempt that m is about.
func (n *Notifier) addExecution(ctx context.Context, m *Message, job *carillonv1.Job) error {
	e, err := n.client.GetExecution(ctx, &carillonv1.GetExecutionRequest{Id: m.ExecutionID})
	switch {
	case errors.Is(err, client.ErrNotFound):
		m.Error = "(the execution is no longer stored)"
		return nil
	case err != nil && !errors.Is(err, client.ErrPermissionDenied):
		return err
	}
	isDead, attempt := e.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_DEAD, attemptOf(e, m.Attempt)
	text := e.GetError()
	switch {
	case err != nil, e.GetRedacted():
		text = "(hidden, because the notifier may not read payloads)"
	case !isDead:
		text = cmp.Or(attempt.GetError(), text, "(the execution has been requeued)")
	}
	// Without a stored log, the rest of a program's error has the end of its output.
	m.Error, m.Log, _ = strings.Cut(printable(text), "\n")
	m.errorType, m.errorLocation = oneLine(attempt.GetErrorType()), oneLine(attempt.GetErrorLocation())
	if m.origin != "" {
		m.host = processID.ReplaceAllString(attempt.GetWorker(), "")
	}
	if e.GetStep() != "" {
		m.failedStep, m.item = e.GetStep(), itemText(e)
	} else if m.Kind == Failed && isDead && blocksOnFailure(job) {
		m.sequence, m.blockedCount, m.blockedJobs = oneLine(job.GetSequenceKey()), e.GetBlockedCount(), e.GetBlockedJobIds()
		query := url.Values{"tenant": {m.Tenant}, "queue": {m.Queue}, "key": {job.GetSequenceKey()}}
		m.links = append(m.links, field{"Sequence page", n.config.ConsoleURL + "sequence?" + query.Encode()})
	}
	if e.GetStepCount() > 0 {
		return n.addFailedStep(ctx, m)
	}
	return n.addLog(ctx, m, e, m.Attempt)
}

// attemptOf returns the last attempt with the given number, or nil.
func attemptOf(e *carillonv1.Execution, number uint32) (last *carillonv1.Attempt) {
	for _, attempt := range e.GetAttempts() {
		if attempt.GetNumber() == number {
			last = attempt
		}
	}
	return last
}

// itemText names the item of a step's execution, or returns "" if the step has no items.
func itemText(e *carillonv1.Execution) string {
	switch {
	case e.Item == nil:
		return ""
	case e.GetItemValue() == "":
		return fmt.Sprint("item ", e.GetItem())
	}
	return fmt.Sprintf("%s (item %d)", oneLine(e.GetItemValue()), e.GetItem())
}

// addFailedStep fills in the first failed step of a workflow run, with its item and its log. It prefers a failure to a cancellation.
func (n *Notifier) addFailedStep(ctx context.Context, m *Message) error {
	var failed *carillonv1.Execution
	for e, err := range n.client.ListSteps(ctx, &carillonv1.ListStepsRequest{Id: m.ExecutionID, FailedOnly: true}) {
		if err != nil && !isInaccessible(err) {
			return err
		}
		if failed = cmp.Or(failed, e); e.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_DEAD {
			failed = e
			break
		}
	}
	if failed == nil { // the run's error names a step whose input was invalid
		return nil
	}
	m.failedStep, m.item = failed.GetStep(), itemText(failed)
	m.errorType, m.errorLocation = oneLine(failed.GetErrorType()), oneLine(failed.GetErrorLocation())
	m.links = append(m.links, field{"Step page", pageURL(n.config.ConsoleURL, "execution", m.Tenant, failed.GetId())})
	_, m.Log, _ = strings.Cut(printable(failed.GetError()), "\n") // the run's error has only its start
	return n.addLog(ctx, m, failed, failed.GetAttempt())
}

// addLog replaces m's log with the end of an attempt's stored log, if there is one.
func (n *Notifier) addLog(ctx context.Context, m *Message, e *carillonv1.Execution, attempt uint32) error {
	if !e.GetHasLogs() || e.GetRedacted() {
		return nil
	}
	logs, err := n.client.GetExecutionLogs(ctx, &carillonv1.GetExecutionLogsRequest{Id: e.GetId(), Attempt: attempt, Tail: maxLogLines})
	if err != nil && !isInaccessible(err) {
		return err
	}
	m.Log = cmp.Or(logText(logs.GetLines()), m.Log)
	return nil
}
