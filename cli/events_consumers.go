package cli

import (
	"context"
	"strings"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) consumersCommand() *cli.Command {
	return &cli.Command{
		Name: "consumers", Usage: "Manage named consumers, which remember a position in the event stream",
		Subcommands: []*cli.Command{
			p.clientCommand(cli.Command{Name: "list", Usage: "List consumers with their filters and lag"}, listConsumers),
			p.clientCommand(cli.Command{Name: "get", Usage: "Show a consumer", ArgsUsage: "NAME"}, getConsumer),
			p.clientCommand(cli.Command{
				Name: "create", Usage: "Create a consumer that begins after the newest event", ArgsUsage: "NAME",
				Description: "A consumer that exists with the same filter is left unchanged.",
				Flags:       append(eventFilterFlags(), eventSinceFlag("Begin at"), oldestFlag("Begin at")),
			}, createConsumer),
			p.clientCommand(cli.Command{
				Name: "reset", Usage: "Move a consumer's checkpoint, to replay or skip events", ArgsUsage: "NAME",
				Description: "A running consumer follows within a few seconds, and need not be restarted.",
				Flags: []cli.Flag{
					eventSinceFlag("Replay from"), oldestFlag("Replay from"),
					&cli.BoolFlag{Name: "now", Usage: "Skip all events that have happened so far"},
				},
			}, resetConsumer),
			p.clientCommand(cli.Command{
				Name: "delete", Usage: "Delete a consumer and its checkpoint", ArgsUsage: "NAME",
				Description: "A process that is running the consumer stops with an error.",
			}, deleteConsumer),
		},
	}
}

// oldestFlag returns --oldest, whose help begins with verb.
func oldestFlag(verb string) cli.Flag {
	return &cli.BoolFlag{Name: "oldest", Usage: verb + " the oldest event that is kept"}
}

func listConsumers(ctx context.Context, c *call) error {
	res, err := c.client.ListEventConsumers(ctx, &carillonv1.ListEventConsumersRequest{})
	if err != nil {
		return err
	}
	consumers := func(yield func(*carillonv1.EventConsumer, error) bool) {
		for _, consumer := range res.GetConsumers() {
			if !yield(consumer, nil) {
				return
			}
		}
	}
	header := []string{"NAME", "LAG", "COMMITTED", "OWNER", "FILTER"}
	_, err = list(c.print, "consumers", consumers, 0, header, func(e *carillonv1.EventConsumer) []string {
		return []string{e.GetName(), lagText(e), instant(e.GetCommitTime()), orDash(e.GetOwner()), eventFilterText(e.GetFilter())}
	})
	return err
}

func getConsumer(ctx context.Context, c *call) error {
	consumer, err := c.client.GetEventConsumer(ctx, &carillonv1.GetEventConsumerRequest{Name: c.Args().First()})
	if err != nil {
		return err
	}
	return printConsumer(c, consumer)
}

func createConsumer(ctx context.Context, c *call) error {
	req, err := readRequest(c)
	if err != nil {
		return err
	}
	consumer, err := c.client.CreateEventConsumer(ctx, &carillonv1.CreateEventConsumerRequest{
		Name: c.Args().First(), Filter: req.GetFilter(), Start: req.GetStart(),
	})
	if err != nil {
		return err
	}
	return printConsumer(c, consumer)
}

func resetConsumer(ctx context.Context, c *call) error {
	start, err := eventStart(c)
	if err != nil {
		return err
	}
	if start == nil {
		return usage(c.Context, "give the new position with --since, --oldest or --now")
	}
	consumer, err := c.client.ResetEventConsumer(ctx, &carillonv1.ResetEventConsumerRequest{Name: c.Args().First(), Start: start})
	if err != nil {
		return err
	}
	return printConsumer(c, consumer)
}

func deleteConsumer(ctx context.Context, c *call) error {
	name := c.Args().First()
	if err := c.client.DeleteEventConsumer(ctx, &carillonv1.DeleteEventConsumerRequest{Name: name}); err != nil {
		return err
	}
	return c.print.message(&carillonv1.DeleteEventConsumerResponse{}, func() [][]string { return [][]string{{"deleted consumer " + name}} })
}

func printConsumer(c *call, e *carillonv1.EventConsumer) error {
	return c.print.message(e, func() [][]string {
		return [][]string{
			{"name", e.GetName()}, {"filter", eventFilterText(e.GetFilter())}, {"lag", lagText(e)},
			{"committed", instant(e.GetCommitTime())}, {"created", instant(e.GetCreateTime())}, {"owner", orDash(e.GetOwner())},
			{"required grants", orDash(grantsText(e.GetRequiredGrants()))},
		}
	})
}

func lagText(e *carillonv1.EventConsumer) string {
	if e.GetExpired() {
		return "expired (reset it)"
	}
	return length(e.GetLag())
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
		types = append(types, enum(t, eventTypePrefix))
	}
	if len(types) > 0 {
		flags = append(flags, "--type", strings.Join(types, ","))
	}
	return strings.Join(flags, " ")
}
