package console

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/statename"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var deadReasonFilter = listFilter{Name: "reason", Label: "Reason", Options: []fact{
	{"Any", ""}, {"Failed", "failed"}, {"Poisoned (kept losing its worker)", "poisoned"}, {"Restored from a backup", "restored"},
}}

// deadFilterParams are the parameters that select dead letters, in addresses and in the forms of the bulk actions.
var deadFilterParams = []string{"queue", "job", "sequence", "error", "reason", "before", "group", "count"}

// readDeadFilter returns the request that counts the dead letters which the parameters select.
func readDeadFilter(r *request) (*v1.GroupDeadLettersRequest, error) {
	// The error text and the sequence key are not trimmed, because that would select more.
	req := &v1.GroupDeadLettersRequest{
		Tenant: r.tenant, Queue: r.value("queue"), JobId: r.value("job"), ErrorContains: r.form.Get("error"), Group: r.value("group"),
		CountAll: r.value("count") == "all", SequenceKey: r.form.Get("sequence"),
	}
	var reasonErr, timeErr error
	req.Reason, reasonErr = enumFilter[v1.DeadReason](r.value("reason"), "reason")
	req.DeadBefore, timeErr = pastTimeFilter(r, r.value("before"))
	return req, cmp.Or(reasonErr, timeErr)
}

// deadSelection is a set of dead letters that links and bulk actions refer to. It is the data of the part "dead-actions".
type deadSelection struct {
	// Params are those of deadFilterParams that have a value.
	Params     []fact
	CanOperate bool
	// Label tells the buttons of different selections apart for screen readers. It is empty for all that the filter matches.
	Label string
}

// selectDead returns the page's own selection with some parameters changed.
func selectDead(r *request, changes map[string]string) deadSelection {
	var s deadSelection
	for _, name := range deadFilterParams {
		if value := cmp.Or(changes[name], r.form.Get(name)); value != "" {
			s.Params = append(s.Params, fact{name, value})
		}
	}
	s.CanOperate = r.can(access.Operate, r.tenant, cmp.Or(changes["queue"], r.value("queue"), access.All))
	return s
}

func (s deadSelection) link(r *request, page string, params ...string) string {
	var all []string
	for _, p := range s.Params {
		all = append(all, p.Name, p.Value)
	}
	return r.link(page, slices.Concat(all, params)...)
}

// deadGroupRow is a group of dead letters as the page shows it.
type deadGroupRow struct {
	*v1.DeadLetterGroup
	// Title is the error, with placeholders only if there is more than one.
	Title, Address string
	Badge          badge
	Selection      deadSelection
}

func newDeadGroupRow(r *request, g *v1.DeadLetterGroup) deadGroupRow {
	row := deadGroupRow{DeadLetterGroup: g, Title: g.Pattern, Badge: badgeOf(g.Reason)}
	if g.Count == 1 {
		row.Title = g.LastError
	}
	changes := map[string]string{"group": g.Id}
	if g.Redacted {
		changes["reason"] = statename.Of(g.Reason)
	}
	// A visitor whose grants name queues can select a group only within one of them.
	isLimited := !r.can(access.Operate, r.tenant, access.All) || !g.Redacted && !r.can(access.ReadPayloads, r.tenant, access.All)
	if isLimited && len(g.Queues) == 1 {
		changes["queue"] = g.Queues[0]
	}
	row.Selection = selectDead(r, changes)
	row.Selection.Label = cmp.Or(truncate(80, row.Title), row.Badge.Label)
	switch {
	case g.Redacted && r.form.Get("sequence") != "":
		row.Address = r.link("sequence", "key", r.form.Get("sequence"), "queue", r.value("queue"))
	case g.Redacted:
		row.Address = row.Selection.link(r, "executions", "state", "dead", "group", "", "count", "")
	case r.can(access.ReadPayloads, r.tenant, cmp.Or(changes["queue"], r.value("queue"), access.All)):
		row.Address = row.Selection.link(r, "dead-letter-group")
	default:
		row.Address, row.Selection.CanOperate = r.link("dead-letters", "queue", g.Queues[0]), false
	}
	return row
}

// deadLetterList is the data of the pages "dead-letters" and "dead-letter-group".
type deadLetterList struct {
	listing
	Counted *v1.GroupDeadLettersResponse
	Groups  []deadGroupRow
	// Unlisted is the number of dead letters in groups that are not shown.
	Unlisted   uint64
	Selection  deadSelection
	IsRedacted bool
	// Executions and Back are set on the page of one group.
	Executions []*v1.Execution
	Back       string
}

func (l *deadLetterList) count(r *request) (req *v1.GroupDeadLettersRequest, err error) {
	if req, err = readDeadFilter(r); err != nil {
		return nil, err
	}
	if l.Counted, err = call(r, r.api.Backlog.GroupDeadLetters, req); err != nil {
		return nil, err
	}
	l.Selection, l.Unlisted = selectDead(r, nil), l.Counted.Count
	for _, g := range l.Counted.Groups {
		l.Groups, l.Unlisted, l.IsRedacted = append(l.Groups, newDeadGroupRow(r, g)), l.Unlisted-g.Count, l.IsRedacted || g.Redacted
	}
	return req, nil
}

func deadLettersPage(r *request) error {
	var list deadLetterList
	r.form.Del("group") // the form has no field that would show it
	list.filter(r, listFilter{Name: "queue", Label: "Queue"})
	list.filter(r, listFilter{Name: "job", Label: "Job ID"})
	list.Filters = append(list.Filters, listFilter{Name: "sequence", Label: "Sequence key", Value: r.form.Get("sequence")})
	if r.can(access.ReadPayloads, r.tenant, access.Any) || r.form.Get("error") != "" {
		list.Filters = append(list.Filters, listFilter{Name: "error", Label: "Error contains", Value: r.form.Get("error")})
	}
	list.filter(r, deadReasonFilter)
	list.filter(r, listFilter{Name: "before", Label: "Died before", Placeholder: "a time, or 2h ago"})
	_, err := list.count(r)
	return list.render(r, "dead-letters", "Dead letters", &list, err)
}

func deadLetterGroupPage(r *request) error {
	if r.value("group") == "" {
		return badInput("the address does not name a group of dead letters")
	}
	var list deadLetterList
	filter, err := list.count(r)
	if err != nil {
		return err
	}
	if filter.DeadBefore != nil {
		list.pinned = []string{"before", formatCutoff(filter.DeadBefore)}
	}
	list.Executions, err = fillPage(r, &list.listing, func(token string, size int32) ([]*v1.Execution, string, error) {
		res, err := call(r, r.api.Executions.ListExecutions, &v1.ListExecutionsRequest{
			Tenant: r.tenant, Queue: filter.Queue, JobId: filter.JobId, ErrorContains: filter.ErrorContains, DeadReason: filter.Reason,
			DeadBefore: filter.DeadBefore, DeadGroup: filter.Group, SequenceKey: filter.SequenceKey, PageToken: token, PageSize: size, WithSummary: true,
		})
		return res.GetExecutions(), res.GetNextPageToken(), err
	})
	if err != nil {
		return err
	}
	slices.SortStableFunc(list.Executions, func(a, b *v1.Execution) int { return compareTimes(b.FinishTime, a.FinishTime) })
	list.Back = list.Selection.link(r, "dead-letters", "group", "")
	return r.render("dead-letter-group", "Dead letters with one error", &list)
}
