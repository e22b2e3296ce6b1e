package cli

import (
	"context"
	"fmt"
	"strings"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) groupDeadLetters(ctx context.Context, c *call) error {
	f, err := readDeadFilter(c)
	if err != nil {
		return err
	}
	res, err := c.client.GroupDeadLetters(ctx, &carillonv1.GroupDeadLettersRequest{
		Tenant: f.Tenant, Queue: f.Queue, JobId: f.JobId, DeadBefore: f.DeadBefore, ErrorContains: f.ErrorContains, Reason: f.Reason,
		Group: c.String("group"), CountAll: c.Bool("count-all"),
	})
	if err != nil {
		return err
	}
	groups := func(yield func(*carillonv1.DeadLetterGroup, error) bool) {
		for _, g := range res.GetGroups() {
			if !yield(g, nil) {
				return
			}
		}
	}
	header := []string{"GROUP", "COUNT", "REASON", "LAST", "QUEUES", "ERROR"}
	more, err := list(c.print, "groups", groups, c.Int("limit"), header, func(g *carillonv1.DeadLetterGroup) []string {
		pattern := orDash(g.GetPattern())
		if g.GetRedacted() {
			pattern = "(redacted)"
		}
		return []string{
			orDash(g.GetId()), fmt.Sprint(g.GetCount()), strings.ToLower(strings.TrimPrefix(g.GetReason().String(), "DEAD_REASON_")),
			instant(g.GetLastTime()), strings.Join(g.GetQueues(), ","), pattern,
		}
	})
	if err != nil {
		return err
	}
	unlisted := res.GetCount()
	for _, g := range res.GetGroups() {
		unlisted -= g.GetCount()
	}
	if unlisted > 0 {
		p.warn("%d more dead letters are in groups that are not listed; narrow the filter to see them", unlisted)
	}
	if res.GetIncomplete() {
		p.warn("only some of the dead letters were examined, so the counts are lower bounds; use --count-all to examine all of them")
	}
	return p.printTruncated(c, more)
}

// filterOrGroup returns the filter of a requeue or purge, or, with --group, the group narrowed by that filter.
func filterOrGroup(c *call, f *carillonv1.DeadLetterFilter) (*carillonv1.DeadLetterFilter, *carillonv1.DeadLetterGroupFilter) {
	if !c.IsSet("group") {
		return f, nil
	}
	return nil, &carillonv1.DeadLetterGroupFilter{Id: c.String("group"), Filter: f}
}
