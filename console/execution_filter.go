package console

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const pastTimeExample = "a time, or 2h ago"

// executionFilters is the one set of filters of every page and action that selects executions. The parameter "state" adds to it.
var executionFilters = []listFilter{
	{Name: "task", Label: "Task"},
	{Name: "job", Label: "Job ID"},
	{Name: "queue", Label: "Queue"},
	{Name: "since", Label: "Since", Placeholder: pastTimeExample, IsFolded: true},
	{Name: "before", Label: "Before", Placeholder: pastTimeExample, IsFolded: true},
	{Name: "error", Label: "Error contains", IsFolded: true, needsPayloads: true},
	{Name: "label", Label: "Label", IsFolded: true},
	{Name: "prefix", Label: "Job ID starts with", IsFolded: true},
	{Name: "sequence", Label: "Sequence key", IsFolded: true},
	{Name: "kind", Label: "Started by", IsFolded: true, Options: []fact{
		{"Anything", ""}, {"Schedule", "schedule"}, {"Run now", "trigger"}, {"Backfill", "backfill"}, {"Workflow run", "step"},
	}},
	{Name: "reason", Label: "Dead letter's reason", IsFolded: true, Options: []fact{
		{"Any", ""}, {"Failed", "failed"}, {"Poisoned (kept losing its worker)", "poisoned"}, {"Restored from a backup", "restored"},
	}},
	{Name: "handler", Label: "Handler", IsFolded: true, isOnlyInLinks: true},
	{Name: "group", Label: "Failure group", IsFolded: true, isOnlyInLinks: true},
}

// addExecutionFilters adds the fields of executionFilters that the visitor can use, and any others that have a value.
func (l *listing) addExecutionFilters(r *request) {
	for _, f := range executionFilters {
		f.Value = r.form.Get(f.Name)
		isOffered := !f.isOnlyInLinks && (!f.needsPayloads || r.can(access.ReadPayloads, r.tenant, access.Any))
		if f.Name == "label" {
			l.labelFilter(r, f)
		} else if isOffered || f.Value != "" {
			l.Filters = append(l.Filters, f)
		}
	}
}

// readExecutionFilter returns the filter that the parameters describe.
func readExecutionFilter(r *request, choice stateChoice) (*v1.ExecutionFilter, error) {
	// Free text is not trimmed, because that would select something else.
	where := &v1.ExecutionFilter{
		Tenant: r.tenant, Queue: r.value("queue"), JobId: r.value("job"), IdPrefix: r.value("prefix"), Label: labelParams(r),
		Task: r.form.Get("task"), Handler: r.value("handler"), ErrorContains: r.form.Get("error"), SequenceKey: r.form.Get("sequence"),
		Group: r.value("group"), State: choice.states, Suspended: choice.suspended, Failing: choice.Value == failingExecutions,
	}
	var kindErr, reasonErr, sinceErr, beforeErr error
	where.Kind, kindErr = enumFilter[v1.ExecutionKind](r.value("kind"), "kind")
	where.DeadReason, reasonErr = enumFilter[v1.DeadReason](r.value("reason"), "reason")
	where.Since, sinceErr = pastTimeFilter(r, r.value("since"))
	where.Before, beforeErr = pastTimeFilter(r, r.value("before"))
	return where, cmp.Or(kindErr, reasonErr, sinceErr, beforeErr)
}

// pinTimes returns the names and values of a filter's times as instants, for a later request that must select the same executions.
func pinTimes(where *v1.ExecutionFilter) (params []string) {
	if where.Since != nil {
		params = append(params, "since", formatCutoff(where.Since))
	}
	if where.Before != nil {
		params = append(params, "before", formatCutoff(where.Before))
	}
	return params
}

// formatCutoff writes a time for a parameter without losing its milliseconds.
func formatCutoff(t *timestamppb.Timestamp) string { return t.AsTime().Format(time.RFC3339Nano) }

// filterFacts describes the filters of a submitted form, for a confirmation.
func filterFacts(r *request) []fact {
	facts := []fact{{"Tenant", r.tenant}, {"Queue", cmp.Or(r.value("queue"), "Any")}}
	for _, f := range executionFilters {
		value := strings.Join(slices.DeleteFunc(slices.Clone(r.form[f.Name]), func(text string) bool { return text == "" }), ", ")
		if value != "" && f.Name != "queue" {
			facts = append(facts, fact{f.Label, value})
		}
	}
	return facts
}

// selection is a set of executions that links and bulk actions refer to. It is the data of the part "bulk-actions".
type selection struct {
	// Params has the filters.
	Params url.Values
	// Label tells the buttons of different selections apart for screen readers. It is empty for all that a page's filters match.
	Label string
	// These choose the buttons, which only a visitor with CanOperate gets.
	CanOperate                                bool
	CanRequeue, CanPurge, CanRetry, CanCancel bool
}

// newSelection returns the executions that a page's own filters select, with some parameters changed.
func newSelection(r *request, changes ...string) selection {
	s := selection{Params: url.Values{}}
	for _, f := range executionFilters {
		s.Params[f.Name] = r.form[f.Name]
	}
	s.Params["count"] = r.form["count"]
	return s.with(r, changes...)
}

// with returns the selection with some parameters changed, which are names and values in turn.
func (s selection) with(r *request, changes ...string) selection {
	s.Params = maps.Clone(s.Params)
	maps.Copy(s.Params, pairs(changes...))
	s.CanOperate = r.can(access.Operate, r.tenant, s.queue())
	return s
}

// queue returns the queue for which the visitor needs permissions, which may be access.All.
func (s selection) queue() string {
	return cmp.Or(strings.TrimSpace(s.Params.Get("queue")), access.All)
}

func (s selection) link(r *request, page string, params ...string) string {
	return r.linkWith(page, maps.Clone(s.Params), params)
}

// bulkButton submits a selection to the route Action.
type bulkButton struct{ Verb, Action, Class string }

// Buttons returns the actions that the visitor is offered.
func (s selection) Buttons() (buttons []bulkButton) {
	offer := func(isPossible bool, b bulkButton) {
		if isPossible && s.CanOperate {
			buttons = append(buttons, b)
		}
	}
	offer(s.CanRequeue, bulkButton{"Requeue", "dead-letters-requeue", ""})
	offer(s.CanRetry, bulkButton{"Retry", "executions-retry", ""})
	offer(s.CanCancel, bulkButton{"Cancel", "executions-cancel", "danger"})
	offer(s.CanPurge, bulkButton{"Purge", "dead-letters-purge", "danger"})
	return buttons
}
