package console

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/statename"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxPreviewedGroups limits the errors that the preview of a bulk action names.
const maxPreviewedGroups = 5

// deadLetterAction is a bulk requeue or purge.
type deadLetterAction struct {
	// verb and past are as in "Purge" and "purged". effect describes the action, and skipped why it may leave some dead letters.
	verb, past, effect, skipped string
	isDestructive               bool
	options                     []fact
	// run starts the task or reports its progress. Exactly one argument is set.
	run func(filter *v1.DeadLetterFilter, group *v1.DeadLetterGroupFilter, sequence *v1.DeadLetterSequenceFilter) (*v1.Task, error)
}

func requeueDeadLetters(r *request) error {
	return deadLetterAction{
		verb: "Requeue", past: "requeued", effect: "Each becomes ready again in its own queue, with a full set of attempts.",
		skipped: "The others were already handled or could not be requeued.",
		options: []fact{{currentDefinitionField, "Use the current definition of each job, including its queue"}},
		run: func(filter *v1.DeadLetterFilter, group *v1.DeadLetterGroupFilter, sequence *v1.DeadLetterSequenceFilter) (*v1.Task, error) {
			res, err := call(r, r.api.Executions.RequeueDeadLetters, &v1.RequeueDeadLettersRequest{
				Filter: filter, Group: group, Sequence: sequence, RequestId: r.requestID(), RequestedBy: r.actorName(),
				UseCurrentDefinition: r.value(currentDefinitionField) != "",
			})
			return res.GetTask(), err
		},
	}.serve(r)
}

func purgeDeadLetters(r *request) error {
	return deadLetterAction{
		verb: "Purge", past: "purged", isDestructive: true, skipped: "The others were already handled.",
		effect: "They are deleted with their attempts, and so are their one-time jobs and payloads. This cannot be undone.",
		run: func(filter *v1.DeadLetterFilter, group *v1.DeadLetterGroupFilter, sequence *v1.DeadLetterSequenceFilter) (*v1.Task, error) {
			res, err := call(r, r.api.Executions.PurgeDeadLetters, &v1.PurgeDeadLettersRequest{
				Filter: filter, Group: group, Sequence: sequence, RequestId: r.requestID(), RequestedBy: r.actorName(),
			})
			return res.GetTask(), err
		},
	}.serve(r)
}

// formatCutoff writes a time for the parameter "before" without losing its milliseconds.
func formatCutoff(t *timestamppb.Timestamp) string { return t.AsTime().Format(time.RFC3339Nano) }

func (a deadLetterAction) serve(r *request) error {
	req, err := readDeadFilter(r)
	if err != nil {
		return err
	}
	if !r.isConfirmed() {
		return a.preview(r, req)
	}
	previewed, err := strconv.ParseUint(r.value("previewed"), 10, 64)
	if err != nil || req.DeadBefore == nil || r.requestID() == "" {
		return badInput("the confirmation does not say which dead letters were previewed")
	}
	filter := &v1.DeadLetterFilter{
		Tenant: r.tenant, Queue: req.Queue, JobId: req.JobId, ErrorContains: req.ErrorContains, Reason: req.Reason, DeadBefore: req.DeadBefore,
	}
	var group *v1.DeadLetterGroupFilter
	var sequence *v1.DeadLetterSequenceFilter
	if req.SequenceKey != "" {
		filter, sequence = nil, &v1.DeadLetterSequenceFilter{Key: req.SequenceKey, GroupId: req.Group, Filter: filter}
	} else if req.Group != "" {
		filter, group = nil, &v1.DeadLetterGroupFilter{Id: req.Group, Filter: filter}
	}
	task, err := a.run(filter, group, sequence)
	if err != nil {
		return err
	}
	if !task.Finished {
		return r.confirm(confirmation{
			Title: "The " + strings.ToLower(a.verb) + " is still running", Button: "Check its progress",
			Text:  []string{"It continues if you leave this page, and after a restart."},
			Facts: []fact{{"Examined", formatCount(task.SeenCount)}, {"Done", formatCount(task.DoneCount)}},
		})
	}
	// The page of a group would now be empty, so the action leads to the list of groups.
	address := r.back(r.link("dead-letters"))
	if strings.HasPrefix(address, "dead-letter-group") {
		address = r.link("dead-letters", "queue", req.Queue)
	}
	if task.DoneCount < previewed {
		return r.done(address, "%s of %s %s. %s", formatCount(task.DoneCount), plural(previewed, "dead letter"), a.past, a.skipped)
	}
	return r.done(address, "%s %s.", plural(task.DoneCount, "dead letter"), a.past)
}

// preview counts the dead letters and asks for confirmation. It pins the time of the last one, so that the action leaves later ones
// alone, and a new request id, so that each preview can be carried out only once.
func (a deadLetterAction) preview(r *request, req *v1.GroupDeadLettersRequest) error {
	res, err := call(r, r.api.Backlog.GroupDeadLetters, req)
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
	amount := plural(res.Count, "dead letter")
	c := confirmation{
		Title: fmt.Sprintf("%s %s?", a.verb, amount), Button: a.verb + " " + amount, IsDestructive: a.isDestructive, Checkboxes: a.options,
		Text:   []string{a.effect, "Executions that become dead letters after this preview are left alone."},
		Facts:  deadLetterFacts(r, req, res),
		Fields: pairs("before", formatCutoff(res.DeadBefore), "previewed", strconv.FormatUint(res.Count, 10), requestIDField, rand.Text()),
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
func deadLetterFacts(r *request, req *v1.GroupDeadLettersRequest, res *v1.GroupDeadLettersResponse) []fact {
	facts := []fact{{"Tenant", r.tenant}, {"Queue", cmp.Or(req.Queue, "Any")}}
	for _, f := range []fact{{"Job", req.JobId}, {"Sequence", req.SequenceKey}, {"Error contains", req.ErrorContains}, {"Reason", badgeOf(req.Reason).Label}} {
		if f.Value != "" {
			facts = append(facts, f)
		}
	}
	facts = append(facts, fact{"Died no later than", r.formatTime(res.DeadBefore.AsTime())})
	others, orMore := res.Count, ""
	if res.Incomplete {
		orMore = "+"
	}
	for _, g := range res.Groups[:min(len(res.Groups), maxPreviewedGroups)] {
		cause := cmp.Or(truncate(200, g.Pattern), "No error message")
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
