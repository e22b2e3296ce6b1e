package console

import (
	"crypto/rand"
	"fmt"
	"strings"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// backlogAction is a bulk cancellation or retry of unfinished executions.
type backlogAction struct {
	// verb and past are as in "Cancel" and "cancelled". effect describes the action.
	verb, past, effect string
	isDestructive      bool
	// run starts the task or reports its progress. A dry run only counts.
	run func(where *v1.ExecutionFilter, requestID string, isDryRun bool) (*v1.Task, error)
}

func cancelExecutions(r *request) error {
	return backlogAction{
		verb: "Cancel", past: "cancelled", isDestructive: true,
		effect: "They get no further attempt, and the workers of running ones are asked to stop. Dead letters are not affected.",
		run: func(where *v1.ExecutionFilter, requestID string, isDryRun bool) (*v1.Task, error) {
			res, err := call(r, r.api.Backlog.CancelExecutions, &v1.CancelExecutionsRequest{Where: where, RequestId: requestID, DryRun: isDryRun})
			return res.GetTask(), err
		},
	}.serve(r)
}

func retryExecutions(r *request) error {
	return backlogAction{
		verb: "Retry", past: "made ready", effect: "They skip the rest of their backoff, and start as soon as a worker is free.",
		run: func(where *v1.ExecutionFilter, requestID string, isDryRun bool) (*v1.Task, error) {
			res, err := call(r, r.api.Backlog.RetryExecutions, &v1.RetryExecutionsRequest{Where: where, RequestId: requestID, DryRun: isDryRun})
			return res.GetTask(), err
		},
	}.serve(r)
}

func (a backlogAction) serve(r *request) error {
	choice, err := parseStateChoice(r.value("state"))
	if err != nil {
		return err
	}
	if !choice.isUnfinished() && choice.Value != failingExecutions {
		return badInput("the form does not select unfinished executions")
	}
	where, err := readExecutionFilter(r, choice)
	if err != nil {
		return err
	}
	if !r.isConfirmed() {
		return a.preview(r, choice, where)
	}
	task, err := a.run(where, r.requestID(), false)
	if err != nil {
		return err
	}
	if !task.Finished {
		return r.reportProgress(task)
	}
	return r.done(r.back(r.link("executions")), "%s %s.", plural(task.DoneCount, "execution"), a.past)
}

// preview counts the executions and asks for confirmation. It pins a new request id, so that each preview is carried out only once.
func (a backlogAction) preview(r *request, choice stateChoice, where *v1.ExecutionFilter) error {
	task, err := a.run(where, "", true)
	if err != nil {
		return err
	}
	if task.Finished && task.DoneCount == 0 {
		return r.confirm(confirmation{Title: "Nothing to " + strings.ToLower(a.verb), Text: []string{"No executions match any more."}})
	}
	amount := plural(task.DoneCount, "execution")
	if !task.Finished {
		amount = "at least " + amount
	}
	return r.confirm(confirmation{
		Title: fmt.Sprintf("%s %s?", a.verb, amount), Button: a.verb + " " + amount, IsDestructive: a.isDestructive,
		Text:   []string{a.effect, "This covers all executions that match when you confirm, which may be more than now."},
		Facts:  append(filterFacts(r), fact{"State", choice.Label}),
		Fields: pairs(append(pinTimes(where), requestIDField, rand.Text())...),
	})
}

// reportProgress shows a bulk task that has not finished. Its button submits the same form, which only checks on the task.
func (r *request) reportProgress(task *v1.Task) error {
	return r.confirm(confirmation{
		Title: "This is still running", Button: "Check its progress",
		Text:  []string{"It continues if you leave this page, and after a restart."},
		Facts: []fact{{"Examined", formatCount(task.SeenCount)}, {"Done", formatCount(task.DoneCount)}},
	})
}
