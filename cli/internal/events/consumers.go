package events

import (
	"context"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/access"
	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func consumersCommand() *cmd.Command {
	return &cmd.Command{
		Name: "consumers", Usage: "Manage named consumers, which remember a position in the event stream",
		Examples: `# See how far behind each consumer is.
			carillon events consumers list`,
		Subcommands: []*cmd.Command{
			{
				Name: "list", Usage: "List consumers with their filters and lag",
				Examples: `# See how far behind each consumer is.
					carillon events consumers list`,
				Action: cmd.Remote(listConsumers),
			},
			{
				Name: "get", Usage: "Show a consumer", ArgsUsage: "NAME",
				Examples: `# Show a consumer with its checkpoint.
					carillon events consumers get alerts -o json`,
				Action: cmd.Remote(getConsumer),
			},
			{
				Name: "create", Usage: "Create a consumer that begins after the newest event", ArgsUsage: "NAME",
				Description: "A consumer that exists with the same filter is left unchanged.",
				Examples: `# Mark the present as the starting point of a program that is deployed later.
					carillon events consumers create billing --queue invoices --type succeeded`,
				Flags:  append(eventFilterFlags, eventSinceFlag("Begin at"), oldestFlag("Begin at")),
				Action: cmd.Remote(createConsumer),
			},
			{
				Name: "reset", Usage: "Move a consumer's checkpoint, to replay or skip events", ArgsUsage: "NAME",
				Description: "A running consumer follows within a few seconds, and need not be restarted.",
				Examples: `# Replay the last two hours.
					carillon events consumers reset alerts --since 2h
					# Skip everything that has not been delivered yet.
					carillon events consumers reset alerts --now`,
				Flags: []flags.Flag{
					eventSinceFlag("Replay from"), oldestFlag("Replay from"),
					flags.Bool("now", "Skip all events that have happened so far"),
				},
				Action: cmd.Remote(resetConsumer),
			},
			{
				Name: "delete", Usage: "Delete a consumer and its checkpoint", ArgsUsage: "NAME",
				Description: "A process that is running the consumer stops with an error.",
				Examples: `# Delete a consumer that is no longer used.
					carillon events consumers delete alerts`,
				Action: cmd.Remote(deleteConsumer),
			},
		},
	}
}

// oldestFlag returns --oldest, whose help begins with verb.
func oldestFlag(verb string) flags.Flag {
	return flags.Bool("oldest", verb+" the oldest event that is kept")
}

func listConsumers(ctx context.Context, c *cmd.Call) error {
	res, err := c.Client.ListEventConsumers(ctx, &carillonv1.ListEventConsumersRequest{})
	if err != nil {
		return err
	}
	consumers := output.Items(res.GetConsumers())
	header := []string{"NAME", "LAG", "COMMITTED", "OWNER", "FILTER"}
	_, err = output.List(c.Print, "consumers", consumers, 0, header, func(e *carillonv1.EventConsumer) []string {
		return []string{e.GetName(), lagText(e), cell.Time(e.GetCommitTime()), cell.OrDash(e.GetOwner()), eventFilterText(e.GetFilter())}
	})
	return err
}

func getConsumer(ctx context.Context, c *cmd.Call) error {
	consumer, err := c.Client.GetEventConsumer(ctx, &carillonv1.GetEventConsumerRequest{Name: c.Args().First()})
	if err != nil {
		return err
	}
	return printConsumer(c, consumer)
}

func createConsumer(ctx context.Context, c *cmd.Call) error {
	req, err := readRequest(c)
	if err != nil {
		return err
	}
	consumer, err := c.Client.CreateEventConsumer(ctx, &carillonv1.CreateEventConsumerRequest{
		Name: c.Args().First(), Filter: req.GetFilter(), Start: req.GetStart(),
	})
	if err != nil {
		return err
	}
	return printConsumer(c, consumer)
}

func resetConsumer(ctx context.Context, c *cmd.Call) error {
	start, err := eventStart(c)
	if err != nil {
		return err
	}
	if start == nil {
		return c.Usagef("give the new position with --since, --oldest or --now")
	}
	consumer, err := c.Client.ResetEventConsumer(ctx, &carillonv1.ResetEventConsumerRequest{Name: c.Args().First(), Start: start})
	if err != nil {
		return err
	}
	return printConsumer(c, consumer)
}

func deleteConsumer(ctx context.Context, c *cmd.Call) error {
	name := c.Args().First()
	if err := c.Client.DeleteEventConsumer(ctx, &carillonv1.DeleteEventConsumerRequest{Name: name}); err != nil {
		return err
	}
	return c.Print.Message(&carillonv1.DeleteEventConsumerResponse{}, [][]string{{"deleted consumer " + name}})
}

func printConsumer(c *cmd.Call, e *carillonv1.EventConsumer) error {
	return c.Print.Message(e, [][]string{
		{"name", e.GetName()}, {"filter", eventFilterText(e.GetFilter())}, {"lag", lagText(e)},
		{"committed", cell.Time(e.GetCommitTime())}, {"created", cell.Time(e.GetCreateTime())}, {"owner", cell.OrDash(e.GetOwner())},
		{"required grants", cell.OrDash(access.GrantsText(e.GetRequiredGrants()))},
	})
}

func lagText(e *carillonv1.EventConsumer) string {
	if e.GetExpired() {
		return "expired (reset it)"
	}
	return cell.Duration(e.GetLag())
}

// eventFilterText formats a filter as the flags that select it.
func eventFilterText(f *carillonv1.EventFilter) string {
	flags := []string{"--all-tenants"}
	if f.GetTenant() != "" {
		flags = []string{"--tenant", f.GetTenant()}
	}
	if f.GetQueue() != "" {
		flags = append(flags, "--queue", f.GetQueue())
	}
	if f.GetJobId() != "" {
		flags = append(flags, "--job", f.GetJobId())
	}
	var types []string
	for _, t := range f.GetTypes() {
		types = append(types, statename.Of(t))
	}
	if len(types) > 0 {
		flags = append(flags, "--type", strings.Join(types, ","))
	}
	return strings.Join(flags, " ")
}
