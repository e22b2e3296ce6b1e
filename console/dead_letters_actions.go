package console

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/text/statename"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxPreviewedGroups limits the errors that the preview of a bulk action names.
const maxPreviewedGroups = 5

// deadLetterAction is a bulk requeue or purge.
type deadLetterAction struct {
	// verb and past are as in "Purge" and "purged". effect describes the action, and skipped why it may leave some dead letters.
	verb, past, effect, skipped string
	isDestructive               bool
	options, inputs             []fact
	// run starts the task or reports its progress.
	run func(where *v1.ExecutionFilter) (*v1.Task, error)
}

func requeueDeadLetters(r *request) error {
	return deadLetterAction{
		verb: "Requeue", past: "requeued", effect: "Each becomes ready again in its own queue, with a full set of attempts.",
		skipped: "The others were already handled or could not be requeued.",
		options: []fact{
			{currentDefinitionField, "Use the current definition of each job, including its queue"},
			{detachField, "Include children whose parents may have compensated for them"},
		},
		inputs: []fact{{"repeat_steps", "Workflow steps to repeat"}, {"keep_steps", "Workflow steps to keep"}},
		run: func(where *v1.ExecutionFilter) (*v1.Task, error) {
			res, err := call(r, r.api.Executions.RequeueDeadLetters, &v1.RequeueDeadLettersRequest{
				Where: where, RequestId: r.requestID(), RequestedBy: r.actorName(),
				UseCurrentDefinition: r.value(currentDefinitionField) != "", Detach: r.value(detachField) != "",
				RepeatSteps: stepNames(r.value("repeat_steps")), KeepSteps: stepNames(r.value("keep_steps")),
			})
			return res.GetTask(), err
		},
	}.serve(r)
}

// stepNames splits names that are separated by commas or spaces.
func stepNames(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

func purgeDeadLetters(r *request) error {
	return deadLetterAction{
		verb: "Purge", past: "purged", isDestructive: true, skipped: "The others were already handled.",
		effect: "They are deleted with their attempts, and so are their one-time jobs and payloads. This cannot be undone.",
		run: func(where *v1.ExecutionFilter) (*v1.Task, error) {
			res, err := call(r, r.api.Executions.PurgeDeadLetters, &v1.PurgeDeadLettersRequest{
				Where: where, RequestId: r.requestID(), RequestedBy: r.actorName(),
			})
			return res.GetTask(), err
		},
	}.serve(r)
}

func (a deadLetterAction) serve(r *request) error {
	where, err := readDeadFilter(r)
	if err != nil {
		return err
	}
	if !r.isConfirmed() {
		return a.preview(r, where)
	}
	previewed, err := strconv.ParseUint(r.value("previewed"), 10, 64)
	if err != nil || where.Before == nil || r.requestID() == "" {
		return badInput("the confirmation does not say which dead letters were previewed")
	}
	task, err := a.run(where)
	if err != nil {
		return err
	}
	if !task.Finished {
		return r.reportProgress(task)
	}
	// The page of a group would now be empty, so the action leads to the list of groups.
	address := r.back(r.link("dead-letters"))
	if strings.HasPrefix(address, "dead-letter-group") {
		address = r.link("dead-letters", "queue", where.Queue)
	}
	if task.DoneCount < previewed {
		return r.done(address, "%s of %s %s. %s", formatCount(task.DoneCount), plural(previewed, "dead letter"), a.past, a.skipped)
	}
	return r.done(address, "%s %s.", plural(task.DoneCount, "dead letter"), a.past)
}

// preview counts the dead letters and asks for confirmation. It pins the time of the last one, so that the action leaves later ones
// alone, and a new request id, so that each preview can be carried out only once.
func (a deadLetterAction) preview(r *request, where *v1.ExecutionFilter) error {
	res, err := call(r, r.api.Backlog.GroupDeadLetters, &v1.GroupDeadLettersRequest{Where: where, CountAll: r.value("count") == "all"})
	if err != nil {
		return err
	}
	const countAll = "To examine all of them, go back and choose Count all."
	if res.Count == 0 {
		c := confirmation{Title: "Nothing to " + strings.ToLower(a.verb), Text: []string{"No dead letters match any more."}}
		if res.Incomplete {
			c.Text = []string{"None of the dead letters that were examined match, but there are more. " + countAll}
		}
		return r.confirm(c)
	}
	where.Before = res.DeadBefore
	amount := plural(res.Count, "dead letter")
	c := confirmation{
		Title: fmt.Sprintf("%s %s?", a.verb, amount), Button: a.verb + " " + amount, IsDestructive: a.isDestructive, Checkboxes: a.options,
		Inputs: a.inputs,
		Text:   []string{a.effect, "Executions that become dead letters after this preview are left alone."},
		Facts:  deadLetterFacts(r, res),
		Fields: pairs(append(pinTimes(where), "previewed", strconv.FormatUint(res.Count, 10), requestIDField, rand.Text())...),
	}
	if res.Incomplete {
		c.Title, c.Button = a.verb+" an unknown number of dead letters?", a.verb+" all that match"
		c.Warning = fmt.Sprintf("Counting stopped at %s. Every one that matches will be %s, including those that were not counted, "+
			"and there may be many more. %s", amount, a.past, countAll)
	}
	if blocked := statename.BlockedJobs(res.BlockedCount, res.BlockedJobIds); blocked != "" && a.isDestructive {
		c.Warning = strings.TrimSpace(c.Warning + " A sequence continues without its purged dead letters. This releases " + blocked)
	} else if blocked != "" {
		c.Facts = append(c.Facts, fact{"Followed by", blocked})
	}
	return r.confirm(c)
}

// deadLetterFacts describes a selection and its largest groups.
func deadLetterFacts(r *request, res *v1.GroupDeadLettersResponse) []fact {
	facts := append(filterFacts(r), fact{"Died no later than", r.formatTime(res.DeadBefore.AsTime())})
	others, orMore := res.Count, ""
	if res.Incomplete {
		orMore = "+"
	}
	for _, g := range res.Groups[:min(len(res.Groups), maxPreviewedGroups)] {
		cause := cmp.Or(truncate(200, g.Pattern), "No error message")
		if g.ErrorLocation != "" {
			cause += " at " + g.ErrorLocation
		}
		if g.Redacted {
			cause = "Hidden"
		}
		if g.Reason != v1.DeadReason_DEAD_REASON_FAILED {
			cause = badgeOf(g.Reason).Label + ": " + cause
		}
		facts, others = append(facts, fact{formatCount(g.Count) + orMore + " with the error", cause}), others-g.Count
	}
	if others > 0 {
		facts = append(facts, fact{"With other errors", formatCount(others) + orMore})
	}
	return facts
}
