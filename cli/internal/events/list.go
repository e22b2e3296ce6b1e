package events

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func listEvents(ctx context.Context, c *cmd.Call) error {
	req, err := readRequest(c)
	if err != nil {
		return err
	}
	if c.Int("limit") < 0 {
		return c.Usagef("--limit must not be negative, is %d", c.Int("limit"))
	}
	if req.Start == nil && req.Cursor == "" {
		req.Start = &carillonv1.EventStart{Oldest: true}
	}
	pages := &eventPages{client: c.Client, req: req, limit: c.Int("limit")}
	if err := pages.next(ctx); err != nil {
		return err
	}
	if c.Print.JSON {
		err = printEventsJSON(ctx, c.Print, pages)
	} else {
		_, err = output.List(c.Print, "events", pages.events(ctx), 0, eventHeader, eventRow)
	}
	if err == nil && !pages.page.GetCaughtUp() {
		err = c.Print.Notef("There may be more events; continue with --cursor %s", output.ShellWords(pages.page.GetCursor()))
	}
	return cmp.Or(pages.err, err)
}

// eventPages reads events up to the end of the log, or up to a limit. It never reads more than it yields, so the cursor of its
// last page continues exactly after them.
type eventPages struct {
	client *client.Client
	req    *carillonv1.ReadEventsRequest
	// limit is 0 for all events.
	limit, count int
	page         *carillonv1.ReadEventsResponse
	// err is the failure that ended events early. The events before it are still printed, with their cursor.
	err error
}

func (e *eventPages) next(ctx context.Context) error {
	if e.req.PageSize = maxEventPage; e.limit > 0 {
		e.req.PageSize = int32(min(e.limit-e.count, maxEventPage))
	}
	page, err := e.client.ReadEvents(ctx, e.req)
	if err == nil {
		e.page, e.count = page, e.count+len(page.GetEvents())
		e.req.Cursor, e.req.Start = page.GetCursor(), nil
	}
	return err
}

// maxEventPage is the largest page of events that a server returns.
const maxEventPage = 1000

// events yields the events of the current page and of the following ones.
func (e *eventPages) events(ctx context.Context) iter.Seq2[*client.Event, error] {
	return func(yield func(*client.Event, error) bool) {
		for e.err == nil {
			for _, event := range e.page.GetEvents() {
				if !yield(event, nil) {
					return
				}
			}
			if e.page.GetCaughtUp() || e.limit > 0 && e.count >= e.limit {
				return
			}
			e.err = e.next(ctx)
		}
	}
}

// printEventsJSON prints all pages as one ReadEventsResponse, without keeping them in memory.
func printEventsJSON(ctx context.Context, p *output.Printer, pages *eventPages) error {
	document := output.JSONList{Out: p.Out, Name: "events"}
	for event := range pages.events(ctx) {
		if err := document.Add(event); err != nil {
			return err
		}
	}
	return document.End(fmt.Sprintf(",\n  \"cursor\": %q,\n  \"caughtUp\": %t", pages.page.GetCursor(), pages.page.GetCaughtUp()))
}

var eventHeader = []string{"TIME", "TYPE", "TENANT", "JOB", "QUEUE", "SCHEDULED", "DETAIL"}

func eventRow(e *client.Event) []string {
	var details []string
	add := func(name string, value any, present bool) {
		if present {
			details = append(details, fmt.Sprintf("%s=%v", name, value))
		}
	}
	add("step", e.GetStep(), e.GetStep() != "")
	add("attempt", e.GetAttempt(), e.GetAttempt() > 0)
	add("worker", e.GetWorker(), e.GetWorker() != "")
	add("count", e.GetSkippedCount(), e.GetSkippedCount() > 0)
	add("until", cell.Time(e.GetSkippedUntil()), e.GetSkippedUntil() != nil)
	add("reason", e.GetReason(), e.GetReason() != "")
	add("subject", e.GetSubject(), e.GetSubject() != "")
	add("actor", e.GetActor(), e.GetActor() != "")
	return []string{
		cell.Time(e.GetTime()), statename.Of(e.GetType()), cell.OrDash(e.GetTenant()), cell.OrDash(e.GetJobId()), cell.OrDash(e.GetQueue()),
		cell.Time(e.GetScheduledTime()), cell.OrDash(strings.Join(details, " ")),
	}
}
