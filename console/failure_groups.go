package console

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/attemptlog"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// failureGroup is a group of dead letters, or of failing executions, as the part "failure-groups" shows it.
type failureGroup struct {
	*v1.DeadLetterGroup
	// Title is the error, with placeholders only if the group has more than one. Type is its type, unless the title has that too.
	Title, Type string
	// Address is the page that lists the group's executions.
	Address   string
	Badge     badge
	Selection selection
}

// failureGroups is the data of the part "failure-groups".
type failureGroups struct {
	*v1.GroupDeadLettersResponse
	Rows []failureGroup
	// Unlisted is the number of executions in groups that are not shown.
	Unlisted   uint64
	IsRedacted bool
	// IsOfOneTask leaves out the column of tasks.
	IsOfOneTask bool
}

// groupFailures counts the failing executions of a filter by cause. all is the same filter as parameters.
func groupFailures(r *request, where *v1.ExecutionFilter, all selection) (*failureGroups, error) {
	res, err := call(r, r.api.Backlog.GroupDeadLetters, &v1.GroupDeadLettersRequest{Where: where, CountAll: r.value("count") == "all"})
	if err != nil {
		return nil, err
	}
	groups := &failureGroups{GroupDeadLettersResponse: res, Unlisted: res.Count}
	for _, g := range res.Groups {
		groups.Rows = append(groups.Rows, newFailureGroup(r, g, all))
		groups.Unlisted -= g.Count
		groups.IsRedacted = groups.IsRedacted || g.Redacted
	}
	return groups, nil
}

func newFailureGroup(r *request, g *v1.DeadLetterGroup, all selection) failureGroup {
	row := failureGroup{DeadLetterGroup: g, Title: attemptlog.Plain(g.Pattern), Badge: badgeOf(g.Reason)}
	if g.Count == 1 || g.ErrorLocation != "" {
		row.Title = attemptlog.Plain(g.LastError)
	}
	row.Type = typeUnlessNamed(g.ErrorType, row.Title)

	s := all.with(r, "group", g.Id)
	if g.Redacted {
		s = s.with(r, "reason", statename.Of(g.Reason))
	}
	// A visitor whose grants name queues can select a group only within one of them.
	isLimited := !r.can(access.Operate, r.tenant, access.All) || !g.Redacted && !r.can(access.ReadPayloads, r.tenant, access.All)
	if isLimited && len(g.Queues) == 1 {
		s = s.with(r, "queue", g.Queues[0])
	}
	s.Label = cmp.Or(truncate(80, row.Title), row.Badge.Label)
	s.CanRequeue = g.Count > g.RetryingCount
	s.CanRetry = g.RetryingCount > 0 && !g.Redacted
	s.CanCancel = s.CanRetry
	switch {
	case g.Redacted && s.Params.Get("sequence") != "":
		row.Address = r.link("sequence", "key", s.Params.Get("sequence"), "queue", r.value("queue"))
	case g.Redacted:
		row.Address = s.link(r, "executions", "state", "dead", "count", "")
	case !r.can(access.ReadPayloads, r.tenant, s.queue()):
		row.Address, s.CanOperate = r.here("queue", g.Queues[0]), false
	case s.Params.Get("state") == failingExecutions:
		row.Address = s.link(r, "executions", "count", "")
	default:
		row.Address = s.link(r, "dead-letter-group")
	}
	row.Selection = s
	return row
}
